#!/usr/bin/env bash
# Tests jangbu-publish and its guides with real processes: clusters with TLS, nats-server, kcat, PostgreSQL. The
# binaries must be built.
#
#   services/publish/tests/run.sh                 with small sizes
#   services/publish/tests/run.sh --full          with 100,000 payments and 20 kills for each sink
#   services/publish/tests/run.sh [--full] -k X   only the tests with X in their name
#   services/publish/tests/run.sh --benchmark     latency, catch-up rate, a dead sink's cost; for a quiet machine
#   services/publish/tests/run.sh --benchmark-postgres [PART...]
#                                                 the same for the SQL copy; parts: kills, catch-up, lag, outage
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=tests/prepare.sh
. ../../../tests/prepare.sh
need python3 openssl nats-server kcat ps:procps setpriv:util-linux
use_tools postgres:postgresql
use_binaries jangbu jangbud jangbu-publish
use_venv publish

PATH=$PATH:/usr/sbin
PYTHONPATH=$PYTHONPATH:$root/clients/python/src # for the recipes that test_recovery.py runs
unset "${!PG@}" # never another database than this test's
case ${1:-} in
    --benchmark) exec python3 benchmark.py ;;
    --benchmark-postgres) exec python3 benchmark_postgres.py "${@:2}" ;;
    --full) export PAYMENTS=100000 KILLS=20 && shift ;;
esac
python_suite "$@"
