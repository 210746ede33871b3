#!/usr/bin/env bash
# Simulates three data centres on this machine. Sends payments, kills the leader's data centre while payments continue,
# and verifies that nothing was lost.
#
#   ops/demo.sh                 builds the binaries if needed, runs the demo and cleans up
#   ops/demo.sh --data FILE     imports a real bank's transactions first (PKDD'99 Discovery Challenge, trans.asc),
#                               and lists the rows whose recorded balance doesn't match
#   ops/demo.sh --keep          leaves the cluster running and prints commands to try next
#
# Exits with code 0 only if every check passes. The demo itself is `jangbu demo`
# (ops/cli/src/development/demo.rs).
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"

prepare_build
say "building (the first build compiles about 350 packages and RocksDB, and takes over 20 minutes on two slow cores)"
(cd "$root" && build --bin jangbu --bin jangbud)

# The bank's file becomes CSV, which the demo imports.
arguments=("$@")
for ((i = 0; i < $#; i++)); do
    [[ ${arguments[i]} = --data && $((i + 1)) -lt $# ]] || continue
    say "converting ${arguments[i + 1]}"
    (cd "$root" && build --example berka)
    "$CARGO_TARGET_DIR/release/examples/berka" "${arguments[i + 1]}" "$CARGO_TARGET_DIR/demo-data"
    arguments[i + 1]=$CARGO_TARGET_DIR/demo-data
done

say "running the demo"
"$CARGO_TARGET_DIR/release/jangbu" demo "${arguments[@]}"

say "what to try next"
cat >&2 <<'END'
  1. ops/install.sh    installs jangbu and the other binaries in ~/.local/bin
  2. docs/start.md     the tutorial: start your own cluster, and send payments from Python that survive a leader failure
END
