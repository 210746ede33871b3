#!/usr/bin/env bash
# Tests jangbu-tlog on clusters with TLS on this machine, with Go's sumdb packages as an independent implementation.
#
#   services/tlog/tests/run.sh                all tests; the binaries must be built
#   services/tlog/tests/run.sh -k WORD        only those with the word in their name
#   services/tlog/tests/run.sh --benchmark    throughput over 1,000,000 events, and the time from a payment to its receipt
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"
need python3

binaries=$(cd "$root" && realpath -m "${CARGO_TARGET_DIR:-$cache/target}/release")
for binary in jangbu jangbud jangbu-tlog; do
    [ -x "$binaries/$binary" ] || fail "$binary isn't built" "cargo build --release --workspace --bins"
done

work=$(mktemp -d)
clean_up() { # a test that is killed leaves its cluster running
    find "$work" -name cluster.toml -printf '%h\0' | xargs -0 -r -n 1 "$binaries/jangbu" dev stop --dir >/dev/null 2>&1 || true
    rm -rf "$work"
}
trap clean_up EXIT
unset "${!JANGBU_@}" # never another cluster than this test's
export PATH="$binaries:$work:$PATH" TMPDIR=$work PYTHONDONTWRITEBYTECODE=1

if [ "${1:-}" = --benchmark ]; then
    python3 "$here/benchmark.py"
    exit
fi

need go:golang-go
gopath=/usr/share/gocode
[ -d "$gopath/src/golang.org/x/mod/sumdb" ] || install_packages golang-golang-x-mod-dev
GO111MODULE=off GOPATH=$gopath GOCACHE=$cache/go GOFLAGS='' CGO_ENABLED=0 go build -o "$work/judge" "$here/judge.go"
python3 "$here/tests.py" --verbose "$@"
