#!/usr/bin/env bash
# Reports which lines of the node, the store, the log and the client library a run of the simulator executes.
#
#   simulation/coverage.sh                       the random seeds 0 to 99
#   simulation/coverage.sh --seeds 500..800      the arguments are those of `jangbu-sim run`
#   simulation/coverage.sh --scenario all --seeds 0..1
#
# Prints the coverage of each file, and the path of an HTML report that shows each line. Exits with the code of the run.
# The first call rebuilds this workspace's crates, which takes several minutes.
set -euo pipefail

# Cargo calls this script as its compiler wrapper, with the path of rustc as the first argument.
if [ -n "${JANGBU_COVERAGE_WRAPPER:-}" ]; then
    case ${CARGO_CRATE_NAME:-} in
        jangbu_node | jangbu_raft_store | jangbu_raft_log | jangbu_client | jangbu_sim)
            exec "$@" -C opt-level=1 -C instrument-coverage
            ;;
        *) exec "$@" -C opt-level=1 ;;
    esac
fi

cd "$(dirname "${BASH_SOURCE[0]}")/.."
case " $* " in
    *" --help "* | *" -h "*) exec sed -n '/^set /q; 2,$s/^# \?//p' simulation/coverage.sh ;;
esac
[ $# -gt 0 ] || set -- --seeds 0..100
# shellcheck source=tests/prepare.sh
. tests/prepare.sh
prepare_build
# The toolchain's own LLVM tools can always read the profiles that its compiler writes.
llvm_tools=$(rustc --print target-libdir)/../bin
[ -x "$llvm_tools/llvm-cov" ] || rustup component add llvm-tools
PATH=$llvm_tools:$PATH

output=$CARGO_TARGET_DIR/coverage
simulator=$output/jangbu-sim
rm -rf "$output"
mkdir -p "$output"
JANGBU_COVERAGE_WRAPPER=1 RUSTC_WORKSPACE_WRAPPER=$root/simulation/coverage.sh build --bin jangbu-sim >&2
# The next ordinary build puts its own binary back.
mv "$CARGO_TARGET_DIR/release/jangbu-sim" "$simulator"

# Each seed has its own process. With `%4m`, they add their counters to four shared files.
status=0
LLVM_PROFILE_FILE=$output/%4m.profraw "$simulator" run "$@" >&2 || status=$?
llvm-profdata merge --sparse "$output"/*.profraw --output "$output/run.profdata"

sources=("$root"/{node/src,raft-store/src,raft-store/log/src,clients/rust/src})
options=("$simulator" --instr-profile "$output/run.profdata" --show-region-summary=false --show-branch-summary=false)
llvm-cov show "${options[@]}" --format html --output-dir "$output/html" --sources "${sources[@]}"
llvm-cov report "${options[@]}" --sources "${sources[@]}"
echo "Each line: $output/html/index.html"
exit "$status"
