#!/usr/bin/env bash
# Writes an SVG flame graph of three nodes under load to standard output. It shows both user and kernel CPU time.
#
#   bench/lab/profile.sh > flame.svg            16 clients, one transfer per request
#   bench/lab/profile.sh 4 8189 > flame.svg     4 clients, full requests
#
# Requires an idle machine, and permission to use perf (root, or kernel.perf_event_paranoid at most 1).
# Takes about 15 seconds once everything is built. Samples every 5 ms of CPU time. Width shows time; order is arbitrary.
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
