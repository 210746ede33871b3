#!/usr/bin/env bash
# Tests jangbu-publish and its guide with real processes: clusters with TLS, nats-server, kcat. The binaries must be
# built.
#
#   services/publish/tests/run.sh                 with small sizes
#   services/publish/tests/run.sh --full          with 100,000 payments and 20 kills for each sink
#   services/publish/tests/run.sh [--full] -k X   only the tests with X in their name
#   services/publish/tests/run.sh --benchmark     latency, catch-up rate, a dead sink's cost; for a quiet machine
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=tests/prepare.sh
. ../../../tests/prepare.sh
need python3 openssl nats-server kcat
use_binaries jangbu jangbud jangbu-publish
use_venv publish

PATH=$PATH:/usr/sbin
case ${1:-} in
    --benchmark) exec python3 benchmark.py ;;
    --full) export PAYMENTS=100000 KILLS=20 && shift ;;
esac
python_suite "$@"
