#!/usr/bin/env bash
# Builds Jangbu's six programs, and copies them to PREFIX/bin.
#
#   ops/install.sh [PREFIX]     the default is ~/.local
set -euo pipefail
usage() { sed -n '2,/^set /s/^# \?//p' "$0"; exit "$1"; }
[ "${1:-}" != --help ] || usage 0
[[ $# -le 1 && ${1:-} != -* ]] || usage 2 >&2
bin=$(realpath -ms "${1:-$HOME/.local}/bin")
cd "$(dirname "$(realpath "$0")")/.."
# shellcheck source=ops/prepare.sh
. ops/prepare.sh

programs=(jangbu jangbud jangbu-{publish,tlog,fraud,vouchers})
{ mkdir -p "$bin" && [ -w "$bin" ]; } || fail "can't write to $bin" "name another prefix"
prepare_build
say "building"
build "${programs[@]/#/--bin=}"
for program in "${programs[@]}"; do install "$CARGO_TARGET_DIR/release/$program" "$bin/"; done
say "installed in $bin: ${programs[*]}"
[[ :$PATH: == *:"$bin":* ]] || echo "That directory isn't on your PATH. Add it: export PATH=\"$bin:\$PATH\""
