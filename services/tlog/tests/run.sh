#!/usr/bin/env bash
# Tests jangbu-tlog on clusters with TLS on this machine, with Go's sumdb packages as an independent implementation.
#
#   services/tlog/tests/run.sh                all tests; the binaries must be built
#   services/tlog/tests/run.sh -k WORD        only those with the word in their name
#   services/tlog/tests/run.sh --benchmark    throughput over 1,000,000 events, and the time until a receipt
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=tests/prepare.sh
. ../../../tests/prepare.sh
need python3
use_binaries jangbu jangbud jangbu-tlog

work=$(mktemp -d)
clean_up() { # a test that is killed leaves its cluster running
    find "$work" -name cluster.toml -printf '%h\0' | xargs -0 -r -n 1 jangbu dev stop --dir >/dev/null 2>&1 || true
    rm -rf "$work"
}
trap clean_up EXIT
export PATH="$work:$PATH" TMPDIR=$work

if [ "${1:-}" = --benchmark ]; then
    python3 benchmark.py
    exit
fi

use_go
gopath=/usr/share/gocode
[ -d "$gopath/src/golang.org/x/mod/sumdb" ] || install_packages golang-golang-x-mod-dev
GO111MODULE=off GOPATH=$gopath CGO_ENABLED=0 go build -o "$work/judge" judge.go
python_suite "$@"
