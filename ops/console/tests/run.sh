#!/usr/bin/env bash
# Tests `jangbu console` in a browser, on a cluster of three nodes on this machine with 100,000 transfers.
# The sign-in is tested first, on a cluster of its own that trusts the provider of tests/oidc.
#
#   ops/console/tests/run.sh              two to three minutes; the binaries must be built
#   ops/console/tests/run.sh DIRECTORY    also leaves a picture of each screen there
#   ops/console/tests/run.sh --document   also renews the pictures in docs/
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/browser/prepare.sh
. "$here/../../../tests/browser/prepare.sh"
prepare_browser_test jangbu jangbud

export PICTURES=$WORK/pictures
[ $# -eq 0 ] || [ "$1" = --document ] || PICTURES=$(realpath -m "$1")
mkdir -p "$PICTURES"
"$root/clients/typescript/build.sh" # the test of the sign-in uses the library
node --test --test-reporter=spec "$here/cells.test.js"
node --test --test-reporter=spec "$here/sign-in.test.js"
node --test --test-reporter=spec "$here/console.test.js"
if [ "${1:-}" = --document ]; then
    cp "$PICTURES"/console-{status,signed-in}.png "$root/docs/operating/"
fi
