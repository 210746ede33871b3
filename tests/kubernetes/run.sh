#!/usr/bin/env bash
# Tests the Helm chart and the controller on a real Kubernetes of three nodes. README.md says how it works.
#
#   run.sh [-k WORD]       runs all tests, or those with a word in their name
#   run.sh -k smoke        runs the smoke test
#   run.sh check           checks whether this machine can run the Kubernetes
#   run.sh up              starts a Kubernetes, and leaves it running
#   run.sh image           loads the present binaries into it, as localhost/jangbu:test
#   run.sh exec COMMAND…   runs a command in its network, for example `kubectl get pods -A` or `bash`
#   run.sh down            removes it, and checks that the host is unchanged
#
# The tests use the Kubernetes of `up` if it is running. Otherwise they start their own, and remove it afterwards.
# They use another cluster only if these options name it, and never the current context or $KUBECONFIG:
#
#   run.sh archive FILE                                  writes the image, which you load into that cluster
#   run.sh --kubeconfig FILE --context NAME [-k WORD]    runs the tests there
#
# The image is localhost/jangbu, unless TEST_IMAGE_REPOSITORY names another repository.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck source=tests/prepare.sh
. "$here/../prepare.sh"
# shellcheck source=tests/kubernetes/cluster/common.sh
. "$here/cluster/common.sh"

export STATE=$cache/kubernetes/state
export KUBECONFIG=$STATE/admin.conf KUBECACHEDIR=$STATE/cache HELM_CACHE_HOME=$STATE/cache
export REPOSITORY=${TEST_IMAGE_REPOSITORY:-localhost/jangbu}
unset "${!HELM_KUBE@}" # these variables would send Helm to another cluster

# The cluster has no route to a proxy.
WITHOUT_PROXY=(env -u http_proxy -u https_proxy -u all_proxy -u HTTP_PROXY -u HTTPS_PROXY -u ALL_PROXY)

# With -s the tests run one after the other, as they must: they share releases and measure pauses.
PYTEST=(env KUBECONFIG_IS_FOR_TESTS=1 pytest --verbose -s)

check_machine() {
    local controller
    [ "$(id -u)" -eq 0 ] || fail "the Kubernetes needs root, for its namespaces and cgroups" "run this as root"
    for controller in "${CGROUP_CONTROLLERS[@]}"; do
        grep -qE "^[0-9]+:(name=)?$controller:" /proc/self/cgroup ||
            fail "this machine has no cgroup v1 hierarchy for $controller alone" "see tests/kubernetes/README.md"
    done
}

# Provides the commands that the tests call.
use_test_tools() {
    use_tools kubectl:kubernetes-client helm:kubernetes-helm rclone
    need_unpacked promtool:prometheus
    use_venv tests
}

# Provides the parts of the Kubernetes. Installing containerd would start it, and could remove the host's Docker.
use_cluster_tools() {
    need ip:iproute2 nft:nftables pgrep:procps cc:build-essential openssl curl python3
    use_tools kube-apiserver:kubernetes-server kubelet:kubernetes-node kubectl:kubernetes-client etcd coredns
    # These are the versions in Debian 12.
    unpack_packages "containerd=1.6.20*" "runc=1.1.5*" "containernetworking-plugins=1.1.1*"
    export CNI_PLUGINS=$tools/containerd/usr/lib/cni
}

# Prints the host's links, routes and firewall, without what changes by itself.
host_network() {
    ip -brief address
    ip route show table all | sed -E 's/ expires [0-9]+sec//'
    ip rule
    nft --stateless list ruleset
}

# Prints the host's writable sysctls, except those that the kernel changes by itself. Some sysctls can't be read.
host_sysctls() {
    local volatile='ns_last_pid|perf_event_max_sample_rate|tcp_fastopen_key'
    { find /proc/sys -type f -perm -0644 -exec grep -sH '' {} + || true; } | grep -vE "$volatile" | sort
}

# Prints how the host differs from before `up`. A sysctl is new only because a kernel module was loaded, and is ignored.
host_changes() {
    host_network | diff "$STATE/host-network" - || true
    host_sysctls | comm -23 "$STATE/host-sysctls" - | sed 's/^/a sysctl was /'
    grep -F "$STATE" /proc/self/mounts || true
}

# Prints the id of the first process in the Kubernetes' PID namespace, and fails if the Kubernetes isn't running.
init_pid() {
    [ -e "$STATE/unshare.pid" ] && pgrep --parent "$(cat "$STATE/unshare.pid")" --full cluster/control-plane.sh
}

is_running() { init_pid >/dev/null; }

# Runs a command in the control plane's namespaces.
inside() {
    is_running || fail "no Kubernetes is running" "$0 up"
    "${WITHOUT_PROXY[@]}" nsenter --target "$(init_pid)" --net --mount --pid --wd="$PWD" "$@"
}

# Starts the Kubernetes, which is removed when this script ends.
up() {
    check_machine
    [ ! -e "$STATE" ] || fail "a Kubernetes is running, or wasn't removed" "$0 down"
    use_cluster_tools
    mkdir -p "$(dirname "$STATE")"
    mkdir -m 0700 "$STATE"
    trap down EXIT
    host_network >"$STATE/host-network"
    host_sysctls >"$STATE/host-sysctls"
    mkdir "$STATE/log"
    say "starting Kubernetes"
    (
        echo "$BASHPID" >"$STATE/unshare.pid"
        enter_cgroups "jangbu-kubernetes-$$" >"$STATE/cgroups"
        exec "${WITHOUT_PROXY[@]}" setsid unshare --net "${NEW_NAMESPACES[@]}" "$here/cluster/control-plane.sh"
    ) </dev/null >"$STATE/log/control-plane" 2>&1 &
    local control_plane=$!
    disown
    until [ -e "$STATE/ready" ]; do
        if [ ! -e "/proc/$control_plane" ]; then
            tail "$STATE"/log/* >&2
            fail "Kubernetes didn't start" "the ends of its logs are above"
        fi
        sleep 0.5
    done
    load_image pause
}

# Builds an image of cluster/image.sh, and imports it on every node.
load_image() {
    local node archive=$STATE/image-$$.tar
    is_running || fail "no Kubernetes is running" "$0 up"
    use_cluster_tools
    say "loading the image $1"
    "$here/cluster/image.sh" "$1" "$archive"
    for node in $(pgrep --parent "$(init_pid)" --exact unshare); do
        nsenter --target "$(pgrep --parent "$node")" --mount --pid ctr -n k8s.io images import "$archive" >/dev/null
    done
    rm "$archive"
}

down() {
    local init cgroup changes
    [ -e "$STATE" ] || return 0
    trap '' HUP INT TERM
    # The end of a PID namespace's first process ends all of its processes, and with them its mounts and networks.
    if init=$(init_pid); then kill -KILL "$init"; fi
    # The kernel removes only a cgroup without processes, so this also proves that none is left.
    touch "$STATE/cgroups"
    while read -r cgroup; do
        [ ! -d "$cgroup" ] || wait_for find "$cgroup" -depth -type d -delete
    done <"$STATE/cgroups"
    changes=$(host_changes)
    rm -rf --one-file-system "$STATE"
    [ -z "$changes" ] || fail "the host has changed while Kubernetes ran:"$'\n'"$changes"
    say "Kubernetes is removed, and the host's network, firewall and sysctls are unchanged"
}

run_tests() {
    use_binaries jangbu jangbud jangbu-controller jangbu-publish jangbu-vouchers
    use_test_tools
    cd "$here"
    local tests=(inside env TMPDIR="$STATE" "${PYTEST[@]}" "$@")
    if is_running; then
        load_image jangbu
        "${tests[@]}"
    else
        up
        load_image jangbu
        # Bash handles a signal during `wait`, but not during a command in the foreground.
        "${tests[@]}" &
        wait $!
    fi
}

# Runs the tests on an existing cluster. This machine must have routes to the cluster's Services and pods.
run_tests_on() { # KUBECONFIG CONTEXT [-k WORD]
    local resolver
    [ "$(id -u)" -eq 0 ] || fail "the tests need root, to get a resolver of their own" "run this as root"
    use_binaries jangbu
    use_test_tools
    unset STATE # kube.py then skips the tests that need the Kubernetes of `up`

    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    export KUBECONFIG=$work/kubeconfig KUBECACHEDIR=$work/cache HELM_CACHE_HOME=$work/cache
    # The copy has only the named context, so no command of a test can reach another cluster.
    kubectl --kubeconfig "$1" --context "$2" config view --minify --flatten >"$KUBECONFIG"
    kubectl get --raw /readyz >/dev/null || fail "the cluster of the context $2 doesn't respond"

    # A cluster without this Service must be known to this machine's resolver.
    resolver=$(kubectl --namespace kube-system get service kube-dns --ignore-not-found -o 'jsonpath={.spec.clusterIP}')
    if [ -n "$resolver" ]; then
        printf '%s\n' "nameserver $resolver" "search cluster.local" "options ndots:5" >"$work/resolv.conf"
    else
        cp /etc/resolv.conf "$work/resolv.conf"
    fi
    # shellcheck disable=SC2016 # for the inner shell
    local with_resolver=(unshare --mount sh -ec 'mount --bind "$0" /etc/resolv.conf; exec "$@"' "$work/resolv.conf")
    "${with_resolver[@]}" getent hosts kubernetes.default.svc >/dev/null ||
        fail "this machine can't resolve the names of the cluster's Services" "add the routes that README.md describes"

    cd "$here"
    "${WITHOUT_PROXY[@]}" "${with_resolver[@]}" "${PYTEST[@]}" "${@:3}"
}

usage() { sed -n '2,/^set /s/^# \?//p' "$0"; }

main() {
    trap 'exit 129' HUP
    trap 'exit 130' INT
    trap 'exit 143' TERM
    case ${1:-} in
    "" | -k) run_tests "$@" ;;
    --kubeconfig)
        [[ -n ${2:-} && ${3:-} == --context && -n ${4:-} ]] ||
            fail "the cluster isn't named completely" "$0 --kubeconfig FILE --context NAME"
        run_tests_on "$2" "$4" "${@:5}"
        ;;
    archive)
        [ $# -eq 2 ] || fail "the archive has no name" "$0 archive FILE"
        use_binaries jangbu jangbud jangbu-controller jangbu-publish jangbu-vouchers
        "$here/cluster/image.sh" jangbu "$2"
        ;;
    up)
        up
        trap - EXIT
        ;;
    image)
        use_binaries jangbu jangbud
        load_image jangbu
        ;;
    exec)
        use_binaries jangbu
        use_cluster_tools
        use_test_tools
        inside "${@:2}"
        ;;
    check) check_machine ;;
    down) down ;;
    -h | --help) usage ;;
    *)
        usage >&2
        exit 2
        ;;
    esac
    exit
}

main "$@"
