#!/usr/bin/env bash
# Three data centres on this machine: pay, kill the one that leads, go on paying, prove that nothing was lost.
#
#   ops/demo.sh                 builds what is missing, tells the story, cleans up
#   ops/demo.sh --data FILE     imports a real bank's transactions first (PKDD'99 Discovery Challenge, trans.asc),
#                               and lists the rows whose recorded balance doesn't agree
#   ops/demo.sh --keep          leaves the cluster running and says what to type next
#
# Ends with 0 only if all of it was checked and is true. The story itself is `jangbu demo`
# (ops/cli/src/development/demo.rs).
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"

prepare_build
say "building (the first time: some 370 packages and RocksDB, about half an hour on two slow cores)"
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

say "the story"
"$CARGO_TARGET_DIR/release/jangbu" demo "${arguments[@]}"

say "what to try next"
cat >&2 <<'END'
  1. ops/install.sh    installs jangbu and the other programs in ~/.local/bin
  2. docs/start.md     the tutorial: your own cluster, and payments from Python that survive a killed leader
END
