#!/usr/bin/env bash
# Tests jangbu-publish and its guide with real processes: clusters with TLS, nats-server, kcat. The binaries must be built.
#
#   services/publish/tests/run.sh                 with small sizes
#   services/publish/tests/run.sh --full          with 100,000 payments and 20 kills for each sink
#   services/publish/tests/run.sh [--full] -k X   only the tests with X in their name
#   services/publish/tests/run.sh --benchmark     latency, catch-up rate, and the cost of a dead sink; for a quiet machine
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"
need python3 openssl nats-server kcat
python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
use_binaries jangbu jangbud jangbu-publish

cd "$here"
venv=$cache/publish-venv
if ! cmp -s requirements.txt "$venv/requirements.txt"; then
    say "installing the tools of services/publish/tests/requirements.txt"
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check -r requirements.txt
    cp requirements.txt "$venv"
fi

PATH=$venv/bin:$PATH:/usr/sbin
case ${1:-} in
    --benchmark) exec python3 benchmark.py ;;
    --full) export PAYMENTS=100000 KILLS=20 && shift ;;
esac
exec python3 -m unittest --verbose "$@"
