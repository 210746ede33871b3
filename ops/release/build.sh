#!/usr/bin/env bash
# Writes the artifacts of a release to OUT, a new or empty directory. Runs on Debian, and publishes nothing.
#
#   ops/release/build.sh OUT                  builds the programs, and packages them
#   ops/release/build.sh --binaries DIR OUT   packages the programs in DIR, which must be built from these sources
#   ops/release/build.sh --deb DIR OUT        the same, but writes only the Debian package
#
# IMAGE_REPOSITORY, such as registry.example.org/team/jangbu, becomes the packaged chart's default image.
# PACKAGE_MAINTAINER, as `Name <address>`, is the Debian package's maintainer. The default is the last commit's author.
# docs/operating/install.md lists the artifacts; check.sh tests them.
set -euo pipefail
usage() { sed -n '2,/^set /s/^# \?//p' "$0"; exit "$1"; }
[ "${1:-}" != --help ] || usage 0
binaries='' is_deb_only=false
if [[ $# -eq 3 && ($1 = --binaries || $1 = --deb) ]]; then
    [ "$1" != --deb ] || is_deb_only=true
    binaries=$(realpath -e "$2")
    shift 2
fi
[[ $# -eq 1 && $1 != -* ]] || usage 2 >&2
out=$(realpath -m "$1")
cd "$(dirname "$(realpath "$0")")/../.."
# shellcheck source=tests/prepare.sh
. tests/prepare.sh
umask 022
mkdir -p "$out"
[ -z "$(ls -A "$out")" ] || fail "$out isn't empty" "name a new directory"
prepare_build
need git help2man dpkg-shlibdeps:dpkg-dev python3
if ! $is_deb_only; then
    use_node
    need javac:default-jdk-headless
    python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
    use_tools helm:kubernetes-helm
fi

programs=(jangbu jangbud jangbu-{publish,tlog,fraud,vouchers,controller})
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
maintainer=${PACKAGE_MAINTAINER:-$(git log -1 --format='%an <%ae>')}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The layout of a prefix such as /usr/local. The archive, the Debian package and the image are all made from it.
tree=$work/jangbu-$version-linux-$(uname -m)
documents=$tree/share/doc/jangbu

expect_version() { # FILE TEXT
    grep -qxF "$2" "$1" || fail "$1 doesn't have the version of Cargo.toml, $version" "change it to: $2"
}

# Copies tracked files, with their paths: any other may be a key.
copy_sources() { # DIRECTORY PATTERN…
    local file
    git ls-files "${@:2}" | while read -r file; do
        [ ! -e "$file" ] || cp --parents "$file" "$1"
    done
}

# Runs without our environment: --help shows the values of variables, which may be secret. Each example keeps its own
# line.
manual_page() { # PROGRAM
    env -i PATH="$tree/bin:$PATH" COLUMNS=1000 help2man --no-info --locale C.UTF-8 \
        --name "$(COLUMNS=1000 "$tree/bin/$1" -h | sed -n 1p)" "$1" |
        sed '/^\.SH EXAMPLES/,/^\.S[HS] /s/^[^.].*/&\n.br/'
}

stage() {
    local program
    mkdir -p "$documents" "$tree"/{bin,lib/systemd/system} \
        "$tree"/share/{man/man1,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
    for program in "${programs[@]}"; do
        # The symbols stay, for backtraces and profiles.
        strip --strip-debug -o "$tree/bin/$program" "$binaries/$program"
        [ "$("$tree/bin/$program" --version)" = "$program $version" ] || fail "$binaries/$program isn't version $version"
        manual_page "$program" | gzip -9n >"$tree/share/man/man1/$program.1.gz"
    done
    "$tree/bin/jangbu" completion bash >"$tree/share/bash-completion/completions/jangbu"
    "$tree/bin/jangbu" completion zsh >"$tree/share/zsh/site-functions/_jangbu"
    "$tree/bin/jangbu" completion fish >"$tree/share/fish/vendor_completions.d/jangbu.fish"
    cp -r ops/deploy/systemd/*.{service,service.d,timer} "$tree/lib/systemd/system/"
    # In the repository's layout, so that links between documents, and the paths in their commands, stay valid.
    copy_sources "$documents" LICENSE '*.md' '*.proto' docs ops/deploy 'clients/*/examples/*' clients/go \
        node/src/api/http/openapi.json node/jangbud.example.toml services/fraud/rules.toml services/vouchers/terms.toml \
        services/tlog/tests/{vectors.json,record.py,judge.go}
    ops/release/licenses.py "${programs[@]}" >"$out/THIRD-PARTY-LICENSES.txt"
    cp "$out/THIRD-PARTY-LICENSES.txt" "$documents/"
}

write_deb() {
    local package=$work/debian/jangbu depends
    mkdir -p "$package/DEBIAN"
    cp -r "$tree" "$package/usr"
    find "$package/usr/lib/systemd" -type f -exec sed -i 's,/usr/local/,/usr/,g' {} +
    mv "$package"/usr/share/zsh/{site-functions,vendor-completions}
    cat LICENSE "$out/THIRD-PARTY-LICENSES.txt" >"$package/usr/share/doc/jangbu/copyright"
    install ops/release/debian/{postinst,prerm,postrm} "$package/DEBIAN/"
    (cd "$package" && find usr -type f -exec md5sum {} + >DEBIAN/md5sums)
    touch "$work/debian/control" # dpkg-shlibdeps requires the file
    depends=$(cd "$work" && dpkg-shlibdeps -O "$package"/usr/bin/*)
    cat >"$package/DEBIAN/control" <<END
Package: jangbu
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: $maintainer
Installed-Size: $(du -sk "$package/usr" | cut -f1)
Depends: ${depends#shlibs:Depends=}, passwd
Recommends: ca-certificates
Section: database
Priority: optional
Description: high-availability ledger, replicated with Raft
 The node, the operator's command, and the services for change events,
 the transparency log, fraud detection and vouchers. Installing starts
 no service, and purging deletes no data or keys.
END
    dpkg-deb --root-owner-group --build "$package" "$out"
}

write_libraries() {
    local copy=$work/clients
    copy_sources "$work" clients/{python,typescript,java,go}
    install -D -m 644 -t "$work/jar/META-INF" LICENSE
    cp LICENSE "$copy/python/"
    cp LICENSE "$copy/typescript/"
    cp LICENSE "$copy/go/"

    python3 -m venv "$work/venv"
    "$work/venv/bin/pip" install --quiet --disable-pip-version-check --constraint clients/requirements.txt setuptools
    "$work/venv/bin/pip" wheel --quiet --no-index --no-build-isolation --wheel-dir "$out" "$copy/python"

    # The package's script `prepack` compiles the library.
    npm pack --loglevel=error --ignore-scripts=false --pack-destination "$out" "$copy/typescript"

    find "$copy/java/src/main" -name '*.java' -exec javac -encoding UTF-8 --release 17 -d "$work/jar" {} +
    install -D -m 644 -t "$work/jar/META-INF/maven/io.jangbu/jangbu" clients/java/pom.xml
    jar --create --file "$out/jangbu-$version.jar" -C "$work/jar" .

    mv "$copy/go" "$copy/jangbu"
    tar --sort=name --owner=0 --group=0 -czf "$out/jangbu-go-$version.tar.gz" -C "$copy" jangbu
}

write_chart() {
    copy_sources "$work" ops/deploy/helm
    cp LICENSE "$work/ops/deploy/helm/"
    if [ -n "${IMAGE_REPOSITORY:-}" ]; then
        sed -i "s|^  repository: localhost/jangbu\$|  repository: $IMAGE_REPOSITORY|" "$work/ops/deploy/helm/values.yaml"
        grep -qxF "  repository: $IMAGE_REPOSITORY" "$work/ops/deploy/helm/values.yaml" ||
            fail "the chart's default image isn't localhost/jangbu" "adapt write_chart in $0"
    fi
    helm package "$work/ops/deploy/helm" --destination "$work"
    # Helm gives the file the name that the npm package has.
    mv "$work/jangbu-$version.tgz" "$out/jangbu-chart-$version.tgz"
}

git diff --quiet HEAD || say "warning: the artifacts will contain uncommitted changes"
expect_version ops/deploy/helm/Chart.yaml "version: $version"
expect_version ops/deploy/helm/Chart.yaml "appVersion: $version"
expect_version clients/python/pyproject.toml "version = \"$version\""
expect_version clients/typescript/package.json "  \"version\": \"$version\","
expect_version clients/java/pom.xml "  <version>$version</version>"
if [ -z "$binaries" ]; then
    say "building"
    BUILD_PROFILE=dist build "${programs[@]/#/--bin=}"
    binaries=$CARGO_TARGET_DIR/dist
fi
say "Debian package"
stage
write_deb
! $is_deb_only || exit 0
say "archive"
tar --sort=name --owner=0 --group=0 -czf "$out/${tree##*/}.tar.gz" -C "$work" "${tree##*/}"
say "client libraries"
write_libraries
say "Helm chart"
write_chart
(cd "$out" && sha256sum -- * | tee "$work/SHA256SUMS")
mv "$work/SHA256SUMS" "$out/"
