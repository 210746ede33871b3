#!/usr/bin/env bash
# Runs the tutorial and the README's shell example, and compares docs/reference/help with the programs' help.
#
#   tests/docs/run.sh                                 all tests; the binaries must be built
#   tests/docs/run.sh -k WORD                         only those with the word in their name
#   UPDATE_GOLDENFILES=1 tests/docs/run.sh -k help    writes the pages of docs/reference/help
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=tests/prepare.sh
. ../prepare.sh
need python3
use_binaries jangbu jangbud jangbu-{publish,tlog,fraud,vouchers,controller}
python_suite "$@"
