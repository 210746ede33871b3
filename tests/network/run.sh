#!/usr/bin/env bash
# Tests the programs in a company's network: a proxy, TLS 1.2, Object Lock, silent addresses, and tokens that end. The
# binaries must be built. The tests of silent addresses need root.
#
#   tests/network/run.sh [-k WORD]   all tests, or those with WORD in their name
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=tests/prepare.sh
. ../prepare.sh
need python3 curl unshare:util-linux
use_binaries jangbu jangbud

# The tests use neither this machine's buckets nor its proxy.
unset "${!AWS_@}" {http,https,all,no}_proxy {HTTP,HTTPS,ALL,NO}_PROXY
python_suite "$@"
