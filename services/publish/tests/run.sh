#!/usr/bin/env bash
# Tests jangbu-publish and its guide with real processes: clusters with TLS, nats-server, kcat. The binaries must be built.
#
#   services/publish/tests/run.sh                 with small sizes
#   services/publish/tests/run.sh --full          with 100,000 payments and 20 kills for each sink
#   services/publish/tests/run.sh [--full] -k X   only the tests with X in their name
#   services/publish/tests/run.sh --benchmark     latency, catch-up rate, and the cost of a dead sink; for a quiet machine
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cd "$here/../../.."
# shellcheck source=ops/prepare.sh
. ops/prepare.sh
need python3 openssl nats-server kcat
python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv

binaries=$(realpath -m "${CARGO_TARGET_DIR:-$cache/target}/release")
for binary in jangbu jangbud jangbu-publish; do
    [ -x "$binaries/$binary" ] || fail "$binary isn't built" "cargo build --release --workspace --bins"
done
cd "$here"
venv=$cache/publish-venv
if ! cmp -s requirements.txt "$venv/requirements.txt"; then
    say "installing the tools of services/publish/tests/requirements.txt"
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check -r requirements.txt
    cp requirements.txt "$venv"
fi

unset "${!JANGBU_@}" # never another cluster than this test's
export PATH="$binaries:$venv/bin:$PATH:/usr/sbin" PYTHONDONTWRITEBYTECODE=1
case ${1:-} in
    --benchmark) exec python3 benchmark.py ;;
    --full) export PAYMENTS=100000 KILLS=20 && shift ;;
esac
exec python3 -m unittest --verbose "$@"
