#!/usr/bin/env bash
# Tests jangbu-fraud on real processes, with TLS and tokens. The binaries must be built.
#
#   services/fraud/tests/run.sh                all tests, in parallel
#   services/fraud/tests/run.sh -k X           only the tests with X in their name
#   services/fraud/tests/run.sh --benchmark    throughput, freeze latency and memory; for a quiet machine
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=tests/prepare.sh
. ../../../tests/prepare.sh
need python3 faketime taskset:util-linux
use_binaries jangbu jangbud jangbu-vouchers jangbu-fraud

PYTHONPATH+=:$root/services/vouchers/tests/acceptance
[ "${1:-}" != --benchmark ] || { shift && exec python3 -m unittest benchmark "$@"; }
python_suite "$@"
