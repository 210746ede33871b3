#!/usr/bin/env bash
# Builds the documentation as a site with search, and checks its links. Needs micromamba or mdBook.
#
#   docs/build.sh        writes the site to ~/.cache/jangbu/site, and replaces the previous site there
#   docs/build.sh OUT    writes the site to OUT, a new or empty directory
#
# The table of contents is made from docs/README.md. A page that no index lists fails the build.
set -euo pipefail
usage() { sed -n '2,/^set /s/^# \?//p' "$0"; exit "$1"; }
[ "${1:-}" != --help ] || usage 0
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
mdbook build "$book" --dest-dir "$out"
python3 "$here/site/check_links.py" "$out"
echo "Open $out/index.html"
