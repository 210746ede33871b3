#!/usr/bin/env bash
# Measures what the simulation finds: switches on one known bug after the other, and counts the seeds until an invariant
# breaks.
#
#   simulation/bugs.sh            every bug of simulation/bugs/, for at most 100 seeds each, then the scenarios
#   simulation/bugs.sh NAME…      only these
#   simulation/bugs.sh --check    only whether every patch still fits the sources (a second; no build)
#
# The patches are applied to a copy of the tree, so the product holds no trace of them. One build holds all bugs;
# JANGBU_BUG names the one that is on, for every command:
#
#   JANGBU_BUG=AckBeforeSync ~/.cache/jangbu/target/release/jangbu-sim-bugs replay 7
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
root=$PWD
# shellcheck source=ops/prepare.sh
. ops/prepare.sh
target=$(realpath -m "${CARGO_TARGET_DIR:-$cache/target}")
tree=$target/tree-with-bugs
copy=$tree.new

rm -rf "$copy"
mkdir -p "$copy"
git ls-files -z | xargs -0 cp -p --parents -t "$copy"
cd "$copy"
status=0
for patch in simulation/bugs/*.patch; do
    # The copy is no repository, and must not be taken for a part of one.
    GIT_CEILING_DIRECTORIES=$target git apply --unidiff-zero "$patch" || { echo "$patch no longer fits: update it" >&2; status=1; }
done
[ $status -eq 0 ] && [ "${1:-}" != --check ] || exit $status

cat >>ledger/src/lib.rs <<'RUST'
extern crate std;
/// Whether the bug of this name is on.
pub fn planted(bug: &str) -> bool {
    static ON: std::sync::LazyLock<std::string::String> = std::sync::LazyLock::new(|| {
        let name = std::env::var("JANGBU_BUG").unwrap_or_default();
        assert!(name.is_empty() || BUGS.split(' ').any(|it| it == name.as_str()), "JANGBU_BUG={name} is none of: {BUGS}");
        name
    });
    *ON == bug
}
RUST
echo "const BUGS: &str = \"$(basename -s .patch simulation/bugs/*.patch | xargs)\";" >>ledger/src/lib.rs
echo 'pub use jangbu_ledger::planted;' >>proto/src/lib.rs # for the crates that don't know the ledger
# The copy has no commit to name in a failure.
sed -i "s|env!(\"CARGO_MANIFEST_DIR\")|\"$root\"|" simulation/src/runner.rs
# A name of its own: both builds leave their binary in the same directory, and the simulator knows this build by it.
sed -i 's/^name = "jangbu-sim"$/name = "jangbu-sim-bugs"/' simulation/Cargo.toml
# What is as it was the last time keeps its time, so that cargo doesn't build it again.
find . -type f | while read -r file; do
    if cmp -s "$file" "$tree/$file"; then touch -r "$tree/$file" "$file"; else touch "$file"; fi
done
rm -rf "$tree"
mv "$copy" "$tree"
cd "$tree"
prepare_build
CARGO_TARGET_DIR=$target build --bin jangbu-sim-bugs

# The seeds that these runs of $bug take until an invariant breaks, and its name; nothing if none does.
first_failure() {
    { JANGBU_BUG=$bug "$target/release/jangbu-sim-bugs" run "$@" --until-failure --twice-percent 0 || true; } |
        awk '/^FAILED/ && (!seeds || $3 < seeds) { seeds = $3 + 1; getline; invariant = $1 }
            END { if (seeds) printf "%5d  %s", seeds, invariant }'
}

[ $# -gt 0 ] || set -- simulation/bugs/*.patch
printf '%-26s %5s  %s\n' bug seeds invariant
for bug in "$@"; do
    bug=$(basename "$bug" .patch)
    [ -f "simulation/bugs/$bug.patch" ] || { echo "there is no simulation/bugs/$bug.patch" >&2; exit 2; }
    found=$(first_failure --seeds 0..100)
    [ -n "$found" ] || found=$(first_failure --scenario all --seeds 0..1 | sed 's/$/, in a scenario/')
    printf '%-26s %s\n' "$bug" "${found:-    -  NOT FOUND}"
    [ -n "$found" ] || status=1
done
exit $status
