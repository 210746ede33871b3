#!/usr/bin/env bash
# Measures what the simulation finds: switches on one known bug after the other, and counts the seeds until an invariant
# breaks.
#
#   simulation/bugs.sh            every bug of simulation/bugs/, for at most 400 seeds each
#   simulation/bugs.sh NAME…      only these
#   simulation/bugs.sh --build    only builds the simulator with the bugs, and prints its path
#   simulation/bugs.sh --check    only whether every patch still fits the sources (a second; no build)
#
# Options:
#   --first-seed N    starts each search at seed N instead of 0
#   --unoptimized     shortens the build, but makes each seed slower
#
# The seeds draw random plans, unless the bug's patch has a line `Scenario: NAME`.
#
# The patches are applied to a copy of the tree, so the product holds no trace of them. One build holds all bugs;
# JANGBU_BUG names the one that is on, for every command:
#
#   JANGBU_BUG=AckBeforeSync target/release/jangbu-sim-bugs replay 7
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=ops/prepare.sh
. ops/prepare.sh
target=$CARGO_TARGET_DIR
tree=$target/tree-with-bugs
copy=$tree.new

action=search
bugs=()
export first_seed=0
# These settings shorten the build, above all the next one after a patch was added.
profile=(incremental=true codegen-units=256)
while [ $# -gt 0 ]; do
    case $1 in
        --check | --build) action=${1#--} ;;
        --unoptimized) profile=(opt-level=0) ;;
        --first-seed)
            [[ ${2:-} =~ ^(0|[1-9][0-9]*)$ ]] || { echo "--first-seed requires a non-negative integer" >&2; exit 2; }
            first_seed=$2
            shift
            ;;
        --help | -h) exec sed -n '/^set /q; 2,$s/^# \?//p' simulation/bugs.sh ;;
        *)
            patch=simulation/bugs/$(basename -- "$1" .patch).patch
            [ -f "$patch" ] || { echo "there is no $patch" >&2; exit 2; }
            bugs+=("$patch")
            ;;
    esac
    shift
done
[ ${#bugs[@]} -gt 0 ] || bugs=(simulation/bugs/*.patch)

rm -rf "$copy"
mkdir -p "$copy"
git ls-files -z --cached --others --exclude-standard | xargs -0 cp -p --parents -t "$copy"
cd "$copy"
status=0
for patch in simulation/bugs/*.patch; do
    # The copy is not a repository, and must not be taken for a part of one.
    GIT_CEILING_DIRECTORIES=$target git apply --unidiff-zero "$patch" || { echo "$patch no longer fits: update it" >&2; status=1; }
done
[ $status -eq 0 ] && [ "$action" != check ] || exit $status

cat >>ledger/src/lib.rs <<'RUST'
extern crate std;
/// Whether the bug of this name is on.
pub fn planted(bug: &str) -> bool {
    static ON: std::sync::LazyLock<std::string::String> = std::sync::LazyLock::new(|| {
        let name = std::env::var("JANGBU_BUG").unwrap_or_default();
        assert!(name.is_empty() || BUGS.split(' ').any(|it| it == name.as_str()), "JANGBU_BUG={name} is not one of: {BUGS}");
        name
    });
    *ON == bug
}
RUST
echo "const BUGS: &str = \"$(basename -s .patch simulation/bugs/*.patch | xargs)\";" >>ledger/src/lib.rs
echo 'pub use jangbu_ledger::planted;' >>proto/src/lib.rs # for the crates that don't know the ledger
# A name of its own: both builds leave their binary in the same directory, and the simulator knows this build by it.
sed -i 's/^name = "jangbu-sim"$/name = "jangbu-sim-bugs"/' simulation/Cargo.toml
# Inside the clone, cargo also reads the clone's configuration. With each flag twice, it would build RocksDB again.
[[ $tree != "$root"/* ]] || sed -i '/^rustflags = /d' .cargo/config.toml
# What is as it was the last time keeps its time, so that cargo doesn't build it again.
find . -type f | while read -r file; do
    if cmp -s "$file" "$tree/$file"; then touch -r "$tree/$file" "$file"; else touch "$file"; fi
done
touch -r "$root/simulation/scenarios" simulation/scenarios
rm -rf "$tree"
mv "$copy" "$tree"
cd "$tree"
prepare_build
settings=()
for package in jangbu-{ledger,control,proto,transport,raft-log,raft-store,node,client,vouchers,simulation}; do
    for setting in "${profile[@]}"; do
        settings+=(--config "profile.release.package.$package.$setting")
    done
done
# The copy is not a repository, so the simulator's build script gets the commit from the original.
GIT_DIR=$(git -C "$root" rev-parse --absolute-git-dir) GIT_WORK_TREE=$root \
    build --bin jangbu-sim-bugs "${settings[@]}" >&2
export simulator=$target/release/jangbu-sim-bugs
if [ "$action" = build ]; then
    echo "$simulator"
    exit
fi

# Prints the number of seeds until an invariant notices a bug, and that invariant. Fails if none does.
# shellcheck disable=SC2317,SC2329 # xargs calls it
find_bug() {
    local bug=$1 scenario seed invariant run
    scenario=$(sed -n 's/^Scenario: //p' "simulation/bugs/$bug.patch")
    for ((seed = first_seed; seed < first_seed + 400; seed++)); do
        run=("$simulator" run --seeds "$seed..$((seed + 1))" --twice-percent 0 ${scenario:+--scenario "$scenario"})
        invariant=$(JANGBU_BUG=$bug "${run[@]}" | awk '/^FAILED/ { getline; print $1 }')
        # A run has found nothing if it only missed a mark, or if it also fails without the bug.
        if [ -n "$invariant" ] && [ "$invariant" != the_scenario_happens ] && JANGBU_BUG='' "${run[@]}" >/dev/null; then
            printf '%-28s %5d  %s\n' "$bug" $((seed - first_seed + 1)) "$invariant${scenario:+, in $scenario}"
            return 0
        fi
    done
    printf '%-28s %5s  %s\n' "$bug" - "NOT FOUND"
    return 1
}
export -f find_bug

printf '%-28s %5s  %s\n' bug seeds invariant
basename -s .patch "${bugs[@]}" | xargs --max-args=1 --max-procs="$(nproc)" bash -c 'find_bug "$@"' bash || exit 1
