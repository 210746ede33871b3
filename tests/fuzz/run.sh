#!/usr/bin/env bash
# Runs the fuzz targets one after the other, with AddressSanitizer.
#
#   tests/fuzz/run.sh 600              fuzzes each target for 600 seconds
#   tests/fuzz/run.sh 60 log_record    fuzzes only the named targets
#   tests/fuzz/run.sh --replay         runs each target on its committed inputs, which are in seeds/TARGET/
#
# Prints each target's executions, covered edges and findings, and exits with code 1 if there is a finding. The failing
# input is saved in artifacts/TARGET/. Commit it to seeds/TARGET/ together with the fix.
set -euo pipefail
if [[ ! ${1:-} =~ ^(--replay|[1-9][0-9]*)$ ]]; then
    sed -n '2,/^set /s/^# \?//p' "$0"
    [ "${1:-}" = --help ] || exit 2
    exit
fi
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=ops/prepare.sh
. ../../ops/prepare.sh
prepare_build

targets=("${@:2}")
[ ${#targets[@]} -gt 0 ] || mapfile -t targets < <(basename -s .rs fuzz_targets/*.rs)
if [ "$1" = --replay ]; then
    profile=replay
    limit=-runs=0
else
    profile=release
    limit=-max_total_time=$1
fi

# These are the flags of `cargo fuzz`. RUSTC_BOOTSTRAP allows the sanitizer on a stable compiler.
flags=(
    -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-{level=4,inline-8bit-counters,pc-table,trace-compares}
    --cfg fuzzing --cfg tokio_unstable -Cdebug-assertions -Coverflow-checks=on -Ccodegen-units=1 -Zsanitizer=address
)
host=$(rustc -vV | sed -n 's/^host: //p')
CARGO_TARGET_DIR+=/fuzz
RUSTC_BOOTSTRAP=1 cargo build --profile "$profile" --locked --bins --target "$host" \
    --config "target.$host.rustflags='${flags[*]}'"

log=$(mktemp)
trap 'rm -f "$log"' EXIT
status=0
for target in "${targets[@]}"; do
    [ -d "seeds/$target" ] || fail "$target has no committed inputs" "add some to tests/fuzz/seeds/$target"
    mkdir -p "corpus/$target" "artifacts/$target"
    # libFuzzer saves new inputs in the first directory.
    inputs=("seeds/$target")
    [ "$profile" = replay ] || inputs=("corpus/$target" "${inputs[@]}")

    # A decoder's time and memory must be bounded by its input, so exceeding a limit is a finding too. The timeout is
    # wall-clock time, and allows for a busy machine.
    findings=0
    if ! "$CARGO_TARGET_DIR/$host/$profile/$target" "${inputs[@]}" "$limit" -seed=$((${TEST_SEED:-$RANDOM} + 1)) \
        -max_len=65536 -timeout=60 -rss_limit_mb=1024 -malloc_limit_mb=256 \
        -print_final_stats=1 -artifact_prefix="artifacts/$target/" >"$log" 2>&1; then
        findings=1
        status=1
        grep -m1 -A1 -E 'panicked at|ERROR|SUMMARY' "$log" >&2 || tail "$log" >&2
    fi
    executions=$(sed -n 's/^stat::number_of_executed_units: *//p' "$log")
    edges=$(sed -n 's/.* cov: \([0-9]*\).*/\1/p' "$log" | tail -n 1)
    printf '%-18s %12s executions %6s edges %d finding(s)\n' "$target" "${executions:-?}" "${edges:-?}" "$findings"
done
exit "$status"
