#!/usr/bin/env bash
# Tests a rolling upgrade from an older build to the binaries in target/release, and its rollback.
#
#   run.sh DIRECTORY       upgrades from the `jangbu` and `jangbud` in this directory, such as those of a release
#   run.sh                 builds the baseline commit, and upgrades from that build
set -euo pipefail
# shellcheck source=tests/prepare.sh
. "$(dirname "$(realpath "$0")")/../prepare.sh"

# The first commit that counts as released. Never move it: every later build must upgrade from it and roll back to it.
BASELINE=a9a6b231dc28a7cfa327c2a284df9eb099e28391
baseline_tree=$CARGO_TARGET_DIR/upgrade-baseline/$BASELINE

# Builds the baseline's binaries in $baseline_tree/target/release.
build_baseline() (
    # Cargo runs in the clone, so that it uses the toolchain and the flags with which the dependencies were built.
    cd "$root"
    git cat-file -e "$BASELINE" || fail "this clone doesn't have the commit $BASELINE" "run git fetch --unshallow"
    say "building the baseline, $BASELINE"
    prepare_build
    mkdir -p "$baseline_tree"
    git archive "$BASELINE" | tar --extract --directory "$baseline_tree"

    # Both builds keep their intermediate files in one directory, and so share RocksDB and the other dependencies.
    export CARGO_BUILD_BUILD_DIR=$CARGO_TARGET_DIR
    # Cargo hashes the wrapper's path into the file names of the workspace's own crates. With the same path, it would
    # take the crates of one build for those of the other.
    export RUSTC_WORKSPACE_WRAPPER=$baseline_tree/ops/unoptimized-tests.sh
    build --manifest-path "$baseline_tree/Cargo.toml" --target-dir "$baseline_tree/target" --bin jangbu --bin jangbud
)

if [[ $# -gt 1 || ${1:-} == -* ]]; then
    sed -n '2,/^set /s/^# \?//p' "$0"
    [ "$1" = --help ] || exit 2
    exit
fi
use_binaries jangbu jangbud
[ $# -eq 1 ] || build_baseline
OLD_BINARIES=$(realpath "${1:-$baseline_tree/target/release}")
export OLD_BINARIES

for binary in jangbu jangbud; do
    [ -x "$OLD_BINARIES/$binary" ] || fail "$OLD_BINARIES has no $binary" "name a directory with jangbu and jangbud"
    if cmp --silent "$OLD_BINARIES/$binary" "$BINARIES/$binary"; then
        fail "the old and the new $binary are identical" "name the directory of another build"
    fi
done

# The test isn't retried, because a payment that fails only in some upgrades is a fault too.
python_tests tests/upgrade -s --reruns=0
