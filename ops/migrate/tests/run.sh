#!/usr/bin/env bash
# Tests `jangbu migrate` and `jangbu reconcile` on a temporary PostgreSQL and real clusters. The binaries must be built.
#
#   ops/migrate/tests/run.sh                with small sizes, in parallel
#   ops/migrate/tests/run.sh -k X           only the tests with X in their name
#   ops/migrate/tests/run.sh --benchmark    1,000,000 rows and 100,000 accounts, with timings; for a quiet machine
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=tests/prepare.sh
. ../../../tests/prepare.sh
need python3 openssl setpriv:util-linux
use_tools postgres:postgresql
need_unpacked pgbouncer
use_binaries jangbu jangbud

unset "${!PG@}" # never another database than this test's
if [ "${1:-}" = --benchmark ]; then
    need /usr/bin/time:time
    exec python3 benchmark.py
fi
python_suite "$@"
