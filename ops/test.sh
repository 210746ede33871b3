#!/usr/bin/env bash
# All checks and tests, as CI runs them: format, lints, every test in the release profile, what a transfer may cost, and a
# set of simulated seeds.
#
#   ops/test.sh            everything
#   ops/test.sh NAME…      only tests whose name contains one of the words (format and lints as well)
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"

prepare_build
install_packages valgrind iproute2 nftables e2fsprogs
install_promtool
cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
cargo clippy --version >/dev/null 2>&1 || rustup component add clippy

say "1/7 format, and whether the simulation's planted bugs still fit the sources"
cargo fmt --all --check
simulation/bugs.sh --check

say "2/7 build"
build --all-targets
# A crate by itself is made of the packages of the whole, or half of the tree is built again for it.
for package in jangbu-client jangbu-node jangbu-ops; do
    anew=$(cargo build --release --locked -p "$package" 2>&1 | grep -E 'Compiling|^error' || true)
    [ -z "$anew" ] || fail "cargo build -p $package builds again what the whole workspace has built: $anew" \
        "give workspace-hack/Cargo.toml the features that these packages lack there"
done

say "3/7 lints"
cargo clippy --release --locked --workspace --all-targets -- -D warnings
# The fuzz targets are a workspace of their own, for another compiler.
cargo check --release --locked --manifest-path fuzz/Cargo.toml

say "4/7 tests"
[ "$(id -u)" -eq 0 ] || say "SKIPPED: partitions, and full and hanging disks, are NOT tested: only root may make them"
report=$(mktemp)
trap 'rm -f "$report"' EXIT
status=0
if cargo nextest --version >/dev/null 2>&1; then
    cargo nextest run --release --locked --workspace --no-fail-fast "$@" 2>&1 | tee "$report" || status=$?
    cargo test --release --locked --workspace --doc --no-fail-fast -- "$@" 2>&1 | tee -a "$report" || status=$?
else
    cargo test --release --locked --workspace --no-fail-fast -- "$@" 2>&1 | tee "$report" || status=$?
fi

# From `Summary [ 1.2s] 10 tests run: 10 passed, 1 skipped` and `test result: ok. 10 passed; 0 failed; …`.
awk '
    /^ *Summary \[/ { for (i = 1; i < NF; i++) { if ($(i + 1) ~ /^passed/) passed += $i; if ($(i + 1) ~ /^failed/) failed += $i } }
    /^test result:/ { passed += $4; failed += $6 }
    END { printf "\n%d passed, %d failed\n", passed, failed }
' "$report"

# Like the tests in Rust (.config/nextest.toml), those with real processes are retried once, and say so.
run() {
    "$@" && return
    say "FAILED, so it runs once more; if it passes, it is flaky: $1"
    "$@" || status=$?
}

if [ "$#" -eq 0 ]; then
    run sdk/test.sh
    run ops/tests/console/run.sh
    run vouchers/tests/page/run.sh
    say "5/7 alerts: the rules, and what each fires on"
    promtool check rules ops/deploy/prometheus/alerts.yaml || status=$?
    promtool test rules ops/deploy/prometheus/alerts.test.yaml || status=$?
    say "6/7 budgets: instructions, allocations and bytes written for each transfer (under a minute)"
    "${CARGO_TARGET_DIR:-target}/release/jangbu-budget" || status=$?
    say "7/7 simulation (eight minutes; more seeds are for the night)"
    simulation="${CARGO_TARGET_DIR:-target}/release/jangbu-sim"
    "$simulation" run --scenario all --seeds 0..1 || status=$?
    "$simulation" run --seeds 0..400 --minutes 4 || status=$?
fi
exit "$status"
