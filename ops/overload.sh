#!/usr/bin/env bash
# What a cluster still does when many times its capacity is asked of it: up to 20 times, by three kinds of clients.
#
#   ops/overload.sh                                        a table, and overload.svg: about eight minutes
#   ops/overload.sh --steps 1,3 --seconds 5                a first look
#   ops/overload.sh --jangbud OLD --json old.json          an earlier program of the nodes, …
#   ops/overload.sh --before old.json                      … and this one, in one chart
#   ops/overload.sh --help                                 which clients, how many connections, how much CPU for the nodes
#
# Wants a machine with two processors that does nothing else, and root, to give the nodes a fifth of one: otherwise one processor
# can't send 20 times what another one answers. What is measured, and how: tests/lab/src/overload.rs.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"

prepare_build
(cd "$root" && build --bin jangbu-bench --bin jangbud)
ulimit -n hard # thousands of clients
exec "$CARGO_TARGET_DIR/release/jangbu-bench" overload --dir "${TMPDIR:-/tmp}/jangbu-overload-$$" "$@"
