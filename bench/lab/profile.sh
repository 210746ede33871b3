#!/usr/bin/env bash
# A flame graph of three nodes at work, as SVG on standard output: where their CPU time goes, in the kernel too.
#
#   bench/lab/profile.sh > flame.svg            16 clients, one transfer a request
#   bench/lab/profile.sh 4 8189 > flame.svg     4 clients, full requests
#
# Wants a machine that does nothing else, and permission to use perf (root, or kernel.perf_event_paranoid at most 1).
# Takes a quarter of a minute when everything is built. One sample in 5 ms of CPU; width is time, order means nothing.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# shellcheck source=tests/prepare.sh
. "$root/tests/prepare.sh"
clients=${1:-16} batch=${2:-1}

prepare_build
need perf:linux-perf
command -v inferno-flamegraph >/dev/null || use_crate inferno 0.12.8
(cd "$root" && build --bins >&2)
jangbu=$CARGO_TARGET_DIR/release/jangbu
work=$(mktemp -d)
cd "$work"
trap '"$jangbu" dev stop --remove >&2; rm -rf "$work"' EXIT

"$jangbu" dev start --plaintext >&2
"$jangbu" load --clients "$clients" --batch "$batch" --duration 8s >&2 &
sleep 2
nodes=$(pgrep -d, -f "jangbud --config $(pwd -P)/jangbu-dev/")
perf record -q -F 199 --call-graph dwarf,8192 -o "$work/perf.data" -p "$nodes" -- sleep 5 >&2
wait $!

perf script -i "$work/perf.data" --no-inline | inferno-collapse-perf --kernel |
    inferno-flamegraph --colors rust --minwidth 0.15 --title "CPU time of three nodes: $clients clients, $batch transfers per request"
