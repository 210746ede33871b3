#!/usr/bin/env bash
# Tests the voucher service, its commands and its pages in a browser, on a cluster of three nodes with TLS on this
# machine.
#
#   services/vouchers/tests/page/run.sh            the binaries must be built
#   services/vouchers/tests/page/run.sh DIRECTORY     also leaves pictures there
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/browser/prepare.sh
. "$here/../../../../tests/browser/prepare.sh"
prepare_browser_test jangbu jangbud jangbu-vouchers

PICTURES=$(realpath -m "${1:-$WORK/pictures}")
export PICTURES
mkdir -p "$PICTURES"
# One after the other: each has its own cluster, in the same directory.
node --test "$here/page.test.js"
node --test "$here/merchant.test.js"
node --test "$here/outage.test.js"
node --test "$here/consent.test.js"
node --test "$here/touch.test.js"
