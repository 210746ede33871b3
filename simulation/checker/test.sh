#!/usr/bin/env bash
# Tests the outside checker: it must accept clean runs of `double-spend`, and reject those of four planted bugs.
#
#   simulation/checker/test.sh SIM SIM_BUGS      the paths of jangbu-sim and jangbu-sim-bugs
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 SIM SIM_BUGS" >&2; exit 2; }
sim=$(realpath -e "$1")
sim_bugs=$(realpath -e "$2")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=ops/prepare.sh
. ops/prepare.sh
prepare_build

cargo build --release --locked --manifest-path simulation/checker/Cargo.toml
cargo test --release --locked --manifest-path simulation/checker/Cargo.toml
checker=$CARGO_TARGET_DIR/release/jangbu-check-history
scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT

# Runs a command, which must exit with exactly this code. So neither a timeout nor a crash counts as a verdict.
expect_exit() {
    local expected=$1 status=0
    shift
    "$@" >"$scratch/output" 2>&1 || status=$?
    [ "$status" -ne "$expected" ] || return 0
    tail -n 40 "$scratch/output" >&2
    fail "$* exited with $status instead of $expected"
}

first_seed=${TEST_SEED:-0}
for scenario in double-spend double-spend-varied; do
    for seed in $(seq "$first_seed" $((first_seed + 2))); do
        say "$scenario, seed $seed"
        expect_exit 0 "$sim" replay "$seed" --scenario "$scenario" --history "$scratch/clean.jsonl"
        expect_exit 0 "$checker" "$scratch/clean.jsonl"
        cat "$scratch/output"
    done
done

say "double-spend with SplitBrain"
expect_exit 1 env JANGBU_BUG=SplitBrain "$sim_bugs" replay 0 --scenario double-spend --history "$scratch/split.jsonl"
grep 'BOTH SIDES BOOKED' "$scratch/output" || fail "the summary doesn't say that both sides booked"
grep -A 2 'BOOKED TWICE' "$scratch/output" || fail "the summary names no payment that was booked twice"
expect_exit 1 "$checker" "$scratch/split.jsonl"
head -n 3 "$scratch/output"

for bug in ReadWithoutReadIndex RetryUnderNewId BurntNotRemembered; do
    say "double-spend with $bug"
    expect_exit 1 env JANGBU_BUG="$bug" "$sim_bugs" replay 0 --scenario double-spend --history "$scratch/$bug.jsonl"
    expect_exit 1 "$checker" "$scratch/$bug.jsonl"
    head -n 3 "$scratch/output"
done
