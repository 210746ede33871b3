#!/usr/bin/env bash
# Runs one checker on every tracked file of its language, except the files that exemptions.txt lists for it.
#
#   tests/linters/run.sh eslint|tsc|mypy|actionlint|buf
#   tests/linters/run.sh exemptions    checks exemptions.txt itself
#
# Not here: the checks of the suite `lint` (ops/test.sh), and those of the client libraries (clients/test.sh).
set -euo pipefail
# shellcheck source=tests/prepare.sh
. "$(dirname "${BASH_SOURCE[0]}")/../prepare.sh"
cd "$root"

EXEMPTIONS=tests/linters/exemptions.txt
# Only the files of this commit can be exempt.
BASELINE=a9a6b231dc28a7cfa327c2a284df9eb099e28391

JAVASCRIPT=('*.js' '*.mjs' '*.cjs')
# Tests are linted, but not type-checked.
WITHOUT_TESTS=(':!tests' ':!*/tests/*' ':!*/test/*' ':!*/test_*.py' ':!*conftest.py' ':!clients/conformance')

check_eslint() {
    use_npm_tools
    files_for eslint "${JAVASCRIPT[@]}" '*.html' |
        xargs eslint --config tests/linters/eslint.config.js --max-warnings 0
}

# tsc also reports the errors of imported files. So it runs on a copy, in which each exempt file turns the check off.
check_tsc() {
    use_npm_tools
    copy=$(mktemp -d)
    trap 'rm -rf "$copy"' EXIT
    git ls-files "${JAVASCRIPT[@]}" clients/typescript/{src,package.json} "${WITHOUT_TESTS[@]}" |
        xargs cp --parents --target-directory "$copy"
    exempt_from tsc | env --chdir="$copy" xargs --no-run-if-empty sed -i '1i // @ts-nocheck'
    ln -s "$root"/tests/linters/node_modules "$copy"
    cp tests/linters/tsconfig.json "$copy"
    env --chdir="$copy" tsc
}

check_mypy() {
    use_venv tests
    local without_lint_suite=(':!clients/python/src' ':!clients/generate' ':!examples/marketplace/marketplace')
    files_for mypy '*.py' "${WITHOUT_TESTS[@]}" "${without_lint_suite[@]}" |
        MYPYPATH=clients/python/src xargs mypy --cache-dir /dev/null --strict --follow-imports silent
}

check_actionlint() {
    use_tools actionlint shellcheck # actionlint passes the workflows' scripts to shellcheck
    files_for actionlint '.github/workflows/*.'{yml,yaml} | xargs actionlint
}

check_buf() {
    use_npm_tools
    files_for buf '*.proto' | xargs --max-args 1 buf lint --config tests/linters/buf.yaml --path
}

check_exemptions() {
    local checker path has_baseline=true
    if ! git cat-file -e "$BASELINE" 2>/dev/null; then
        has_baseline=false
        say "SKIPPED: the age of the exempt files is NOT checked, because this clone doesn't have commit $BASELINE"
    fi

    while read -r checker path; do
        declare -F "check_$checker" >/dev/null || fail "$EXEMPTIONS names an unknown checker: $checker"
        [ -f "$path" ] || fail "$EXEMPTIONS lists $path, which doesn't exist" "remove its line"
        if $has_baseline && ! git cat-file -e "$BASELINE:$path" 2>/dev/null; then
            fail "$EXEMPTIONS lists $path, which is newer than commit $BASELINE" "make the file pass $checker instead"
        fi
    done < <(grep -vE '^(#|$)' "$EXEMPTIONS")
}

# Prints the tracked files that match the patterns, and aren't exempt from the checker.
files_for() { # CHECKER PATHSPEC…
    git ls-files -- "${@:2}" | grep -vxFf <(exempt_from "$1")
}

exempt_from() { # CHECKER
    awk -v checker="$1" '$1 == checker { print $2 }' "$EXEMPTIONS"
}

# Puts the tools of package.json first on the PATH.
use_npm_tools() {
    use_node
    npm install --prefix tests/linters --loglevel=error --no-package-lock --no-audit --ignore-scripts >/dev/null
    PATH=$root/tests/linters/node_modules/.bin:$PATH
}

declare -F "check_${1:-}" >/dev/null || fail "unknown checker: ${1:-}" "see the head of tests/linters/run.sh"
"check_$1"
