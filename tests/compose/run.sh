#!/usr/bin/env bash
# Tests compose.yaml without a Docker engine: its commands run in the image, each service in a network of its own.
#
#   run.sh [-k WORD]       runs all tests, or those with a word in their name. Needs root, on Debian
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck source=tests/prepare.sh
. "$here/../prepare.sh"
# shellcheck source=tests/image.sh
. "$root/tests/image.sh"

if [[ $# -gt 0 && $1 != -k ]]; then
    sed -n '2,/^set /s/^# \?//p' "$0"
    [ "$1" = --help ] || exit 2
    exit
fi
[ "$(id -u)" -eq 0 ] || fail "this needs root, for its namespaces" "run it as root"
need ip:iproute2 nft:nftables
use_binaries jangbu jangbud
use_tools docker-compose
use_venv tests
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

say "building the image"
(
    build_test_image "$work"
    "${buildah[@]}" push --quiet localhost/jangbu "docker-archive:$work/image.tar:localhost/jangbu"
)
use_buildah "$work/images"
"${buildah[@]}" pull --quiet "docker-archive:$work/image.tar" >/dev/null

# The new namespaces stand in for the developer's machine. Its networks, mounts and processes end with the tests.
# With -s the tests run in one process, as they must: they share the services.
cd "$here"
# shellcheck disable=SC2016 # for the inner shell
BUILDAH=$(printf '%s\n' "${buildah[@]}") TMPDIR=$work \
    unshare --net --mount --pid --fork --kill-child --mount-proc \
    bash -ec 'mkdir -p /run/netns; mount -t tmpfs tmpfs /run/netns; "$@"; exit' - pytest --verbose -s "$@"
