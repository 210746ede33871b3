#!/usr/bin/env bash
# The same work on this ledger, PostgreSQL and etcd, three replicas each, in one run on this machine; and on TigerBeetle
# (0.17.9 or later, 10 GiB of memory) if `tigerbeetle` is on the PATH.
#
#   ops/bench.sh           every row, three rounds: about 40 minutes
#   ops/bench.sh --quick   the rates of the main rows: at most 5 minutes, once the programs are built
#   ops/bench.sh --help    which rows, which systems, a chart, JSON
#
# Wants a machine that does nothing else, and up to 20 GB of disk. PostgreSQL and etcd come from the distribution's packages;
# the clusters that the packages start by themselves are not touched. What is measured, and how: `jangbu-bench` (tests/lab).
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"

prepare_build
need pg_lsclusters:postgresql etcd:etcd-server
(cd "$root" && build --bin jangbu-bench --bin jangbud)

# In a folder that the user `postgres` can get to: it refuses to run as root.
exec "$CARGO_TARGET_DIR/release/jangbu-bench" --dir "${TMPDIR:-/tmp}/jangbu-bench-$$" "$@"
