#!/usr/bin/env bash
# Installs the generator and the libraries of its clients, and runs calls.py. `clients/test.sh --generated` calls this
# script, with a cluster in the directory $CLUSTER.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=tests/prepare.sh
. ../../../tests/prepare.sh

need java:default-jre-headless php:php-cli ruby
php -r 'require "GuzzleHttp/autoload.php"; curl_version(); mb_strlen("");' &>/dev/null ||
    install_packages php-guzzlehttp-guzzle php-curl php-mbstring
ruby -e 'require "typhoeus"' &>/dev/null || install_packages ruby-typhoeus
use_venv clients/conformance/generated

# The test uses the highest ledger, so it needs the token for all ledgers.
JANGBU_TOKEN=$(cat "$CLUSTER/../token-of-all") PYTHONPATH=.. python3 calls.py
