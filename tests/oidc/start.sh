#!/usr/bin/env bash
# Runs an OpenID Connect provider for trials until Ctrl-C, and prints its issuer. It needs Node.js. See README.md.
#
#   tests/oidc/start.sh [--port 7490] [--redirect-url http://127.0.0.1:7480/]
set -euo pipefail
if [ "${1:-}" = --help ]; then
    sed -n '2,/^set /s/^# \?//p' "$0"
    exit
fi
here=$(dirname "${BASH_SOURCE[0]}")

# The packages are installed outside of the repository.
work=$(mktemp -d)
trap 'kill "${provider:-}" 2>/dev/null || true; rm -rf "$work"' EXIT
cp "$here"/package*.json "$here/provider.js" "$work"
(cd "$work" && npm ci --loglevel=error --prefer-offline --no-audit --no-fund --ignore-scripts >/dev/null)

node "$work/provider.js" "$@" &
provider=$!
wait "$provider"
