#!/usr/bin/env bash
# Builds the documentation as a site with search, and checks its links. Needs micromamba or mdBook.
#
#   docs/build.sh [--prose-only]        writes the site to ~/.cache/jangbu/site, and replaces the previous site there
#   docs/build.sh [--prose-only] OUT    writes the site to OUT, a new or empty directory
#
# The help pages come from the programs, so run `cargo build --release --workspace --bins` first. --prose-only leaves
# these pages out, and needs no programs.
#
# The table of contents is made from docs/README.md. A page that no index lists fails the build.
set -euo pipefail
usage() { sed -n '2,/^set /s/^# \?//p' "$0"; exit "$1"; }
[ "${1:-}" != --help ] || usage 0
with_help=true
if [ "${1:-}" = --prose-only ]; then
    with_help=false
    shift
fi
[[ $# -le 1 && ${1:-} != -* ]] || usage 2 >&2
here=$(dirname "$(realpath "$0")")
# shellcheck source=tests/prepare.sh
. "$here/../tests/prepare.sh"

out=$(realpath -m "${1:-$cache/site}")
mkdir -p "$out"
# mdBook deletes everything in its destination.
[[ $# -eq 0 || -z $(ls -A "$out") ]] || fail "$out isn't empty" "name a new directory"
need git python3
use_tools mdbook

book=$(mktemp -d)
trap 'rm -rf "$book"' EXIT
cp "$here"/site/{book.toml,site.css} "$book/"
python3 "$here/site/collect.py" "$book/src"
if $with_help; then
    python3 "$here/site/add_help.py" "$book/src" "$CARGO_TARGET_DIR/release"
fi
mdbook build "$book" --dest-dir "$out"
python3 "$here/site/check_links.py" "$out"
echo "Open $out/index.html"
