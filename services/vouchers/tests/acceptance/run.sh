#!/usr/bin/env bash
# Tests paper notes, settlement, the status and the demo on real processes, with TLS and tokens. The binaries must be
# built.
#
#   services/vouchers/tests/acceptance/run.sh                with small sizes, in parallel
#   services/vouchers/tests/acceptance/run.sh -k X           only the tests with X in their name
#   services/vouchers/tests/acceptance/run.sh --benchmark    at full size, with timings; for a quiet machine
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=tests/prepare.sh
. ../../../../tests/prepare.sh
need python3 curl faketime
use_binaries jangbu jangbud jangbu-vouchers

unset BENCHMARK
[ "${1:-}" != --benchmark ] || { export BENCHMARK=1 && shift && exec python3 -m unittest --verbose "$@"; }
python_suite "$@"
