#!/usr/bin/env bash
# Tests `jangbu migrate` and `jangbu reconcile` on a temporary PostgreSQL and real clusters. The binaries must be built.
#
#   ops/cli/tests/migrate/run.sh                with small sizes, in parallel
#   ops/cli/tests/migrate/run.sh -k X           only the tests with X in their name
#   ops/cli/tests/migrate/run.sh --benchmark    1,000,000 rows and 100,000 accounts, with figures; for a quiet machine
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../../.." && pwd)
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"
need python3 openssl setpriv:util-linux
install_postgresql
use_binaries jangbu jangbud

unset "${!PG@}" # never another database than this test's
cd "$here"
if [ "${1:-}" = --benchmark ]; then
    need /usr/bin/time:time
    exec python3 benchmark.py
fi
[ $# -gt 0 ] || exec python3 parallel.py
exec python3 -m unittest --verbose "$@"
