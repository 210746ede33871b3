#!/usr/bin/env bash
# Installs each artifact of build.sh into a clean Debian root, and makes a payment with it.
# Needs root and micromamba, on Debian.
#
#   ops/release/check.sh OUT
#
# Also checks that purging the package keeps data and keys, and builds the image's runtime stage from the archive, and
# runs it. The roots are of this machine's Debian release and from its mirror; ~/.cache/jangbu/roots keeps them.
# The Helm chart is only linted and rendered: `ops/test.sh kubernetes` installs it from its sources.
set -euo pipefail
usage() { sed -n '2,/^set /s/^# \?//p' "$0"; exit "$1"; }
[ "${1:-}" != --help ] || usage 0
[ $# -eq 1 ] || usage 2 >&2
out=$(realpath -e "$1")
here=$(dirname "$(realpath "$0")")
# shellcheck source=tests/prepare.sh
. "$here/../../tests/prepare.sh"
# shellcheck source=ops/release/debian-root.sh
. "$here/debian-root.sh"
[ "$(id -u)" -eq 0 ] || fail "this needs root" "run it with sudo"
# Debian's Node.js is too old, so the roots get a copy of the self-contained installation that micromamba creates.
command -v micromamba >/dev/null || fail "there is no micromamba" "install it, and run this again"
need ip:iproute2 javac:default-jdk-headless
use_tools helm:kubernetes-helm node:nodejs
use_go
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

# Creates $roots/runtimes unless it exists: the base root with Python and Java.
create_runtimes_root() {
    [ ! -d "$roots/runtimes" ] || return 0
    rm -rf --one-file-system "$roots/runtimes.new"
    cp -a "$roots/base" "$roots/runtimes.new"
    # shellcheck disable=SC2016 # for the inner shell
    DEBIAN_FRONTEND=noninteractive unshare --mount --pid --fork --root "$roots/runtimes.new" --mount-proc sh -ec '
        apt-get update -q
        apt-get install -q -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io python3-venv default-jre-headless
        apt-get clean'
    mv "$roots/runtimes.new" "$roots/runtimes"
}

# Runs a command with only a loopback network. Its mounts and all its processes end with it.
isolated() {
    timeout -s KILL 600 unshare --mount --net --pid --mount-proc --kill-child sh -ec 'ip link set lo up; exec "$@"' - "$@"
}

# Runs one check of in-root.sh in a copy of a root.
check() { # ROOT CHECK
    say "$2"
    cp -a "$roots/$1" "$work/root"
    cp -r "$work/check" "$work/root/"
    isolated unshare --mount --root "$work/root" --mount-proc env -i HOME=/root PATH=/usr/local/bin:/usr/bin:/usr/sbin \
        bash /check/in-root.sh "$2"
    rm -rf --one-file-system "$work/root"
}

check_image() {
    say "image"
    local tree
    tree=$(echo "$work"/jangbu-*/)
    use_buildah "$work/images"
    create_base_image
    build_runtime_image "$tree/share/doc/jangbu/ops/deploy/container/Containerfile" "$tree" localhost/debian localhost/jangbu
    "${buildah[@]}" from --pull-never --name node localhost/jangbu
    # `buildah run` ignores the image's entry point and command, so they are passed on.
    # shellcheck disable=SC2046 # a word for each argument
    isolated "${buildah[@]}" run --volume "$work/check:/check:ro" --volume "$work/check/node.toml:/etc/jangbu/node.toml:ro" node \
        bash /check/in-root.sh image $("${buildah[@]}" inspect --type image \
        --format '{{range .OCIv1.Config.Entrypoint}}{{.}} {{end}}{{range .OCIv1.Config.Cmd}}{{.}} {{end}}' localhost/jangbu)
}

check_chart() {
    say "chart"
    local chart=("$out"/jangbu-chart-*.tgz --kube-version 1.34.0 --values "$here/../deploy/tests/all-options.yaml")
    helm lint --strict "${chart[@]}"
    helm template books "${chart[@]}" | grep -x 'kind: StatefulSet'
}

# Builds the module's example, outside of the roots: Debian's Go is too old.
build_go_example() (
    mkdir -p "$work/go/third_party"
    cd "$work/go"
    tar -xf "$out"/jangbu-go-*.tar.gz -C third_party
    cp third_party/jangbu/examples/pay.go main.go
    go mod init pay
    go mod edit -require jangbu@v0.0.0 -replace jangbu=./third_party/jangbu
    CGO_ENABLED=0 go build -o "$work/check/pay-go" .
)

create_base_root
create_runtimes_root
(cd "$out" && sha256sum --check SHA256SUMS)

cp -r "$out" "$work/check"
cp "$here/in-root.sh" "$work/check/"
cat >"$work/check/node.toml" <<END
node_id = 1
data_dir = "/var/lib/jangbu"
listen = { client = "127.0.0.1:7400", peer = "127.0.0.1:7401" }
tls = { mode = "off" }
END
tar -xf "$out"/jangbu-*-linux-*.tar.gz -C "$work"
javac -cp "$(echo "$out"/jangbu-*.jar)" -d "$work/check" "$work"/jangbu-*/share/doc/jangbu/clients/java/examples/Pay.java
build_go_example
cp -a "$tools/nodejs" "$work/check/"
chmod -R a+rX "$work/check"

check_chart
check base archive
check base package
check runtimes libraries
check_image
say "the chart renders, and each other artifact has made a payment"
