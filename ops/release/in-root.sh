#!/usr/bin/env bash
# The checks that check.sh runs inside a disposable root, with the artifacts in /check. Not to be run by hand.
#
#   in-root.sh archive | package | libraries | image COMMAND…
set -euo pipefail
if [ "${1:---help}" = --help ] || [ "$0" != /check/in-root.sh ]; then sed -n '2,/^set /s/^# \?//p' "$0"; exit; fi
trap 'echo "error: failed in line $LINENO of in-root.sh: $BASH_COMMAND" >&2' ERR
set -E
cd /tmp

expect_balance() { # of account 2
    jangbu account show 2 -o json | grep -E "\"credits_posted\": ?\"$1\""
}

pay() {
    jangbu account create --id 1 --ledger 700 --code 1
    jangbu account create --id 2 --ledger 700 --code 1
    jangbu transfer create --id 1 --from 1 --to 2 --amount 50000 --ledger 700 --code 1
    expect_balance 50000
}

eventually() {
    local deadline=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || { "$@"; return; }
        sleep 0.2
    done
}

start_node() { # COMMAND…
    "$@" &
    node=$!
    export JANGBU_GRPC_ENDPOINTS=127.0.0.1:7400
    eventually bash -c ': </dev/tcp/127.0.0.1/7400'
}

stop_node() {
    kill "$node"
    wait "$node"
}

# Each program runs and has a manual page, and each unit names a program and a document that exist.
check_files() { # PREFIX
    local program path
    for program in jangbu jangbud jangbu-{publish,tlog,fraud,vouchers,controller}; do
        "$1/bin/$program" --version
        test -s "$1/share/man/man1/$program.1.gz"
    done
    grep -rhoP '^(ExecStart(Pre)?=|Documentation=file://)\K\S+' "$1"/lib/systemd/system/jangbu* |
        while read -r path; do ls "$path"; done
}

start_cluster_from_archive() {
    tar -xf /check/jangbu-*-linux-*.tar.gz -C /usr/local --strip-components=1 --no-overwrite-dir
    jangbu dev start --timeout 60s >/dev/null
}

check_archive() {
    start_cluster_from_archive
    check_files /usr/local
    pay
}

check_package() {
    local unit=(setpriv --reuid jangbu --regid jangbu --init-groups jangbud --config /etc/jangbu/node.toml)
    apt-get install -qq --no-install-recommends /check/jangbu_*.deb
    check_files /usr
    test -z "$(find /etc/systemd -name 'jangbu*')" # no unit is enabled
    cp /check/node.toml /etc/jangbu/
    (cd /etc/jangbu && jangbu cert ca --cluster check >/dev/null)
    start_node "${unit[@]}"
    jangbu cluster init 127.0.0.1:7401 --timeout 60s
    pay
    stop_node

    find /etc/jangbu /var/lib/jangbu -type f -exec sha256sum {} + >before
    grep '\.key$' before
    apt-get purge -q -y jangbu
    test ! -e /usr/bin/jangbud
    sha256sum --check --quiet before

    apt-get install -qq --no-install-recommends /check/jangbu_*.deb
    start_node "${unit[@]}"
    eventually expect_balance 50000
    echo "the payment has survived the purge"
}

check_libraries() {
    local examples=/usr/local/share/doc/jangbu/clients
    start_cluster_from_archive
    eval "$(jangbu dev env)"
    jangbu ledger apply $examples/rust/examples/eur.toml

    # The examples send the same payments, so each is a retry of the first.
    python3 -m venv venv
    venv/bin/pip install --no-index /check/jangbu-*.whl
    venv/bin/python $examples/python/examples/pay.py | grep -x 'created 3800'

    PATH=$PATH:/check/nodejs/bin
    echo '{"type": "module"}' >package.json
    npm install --offline --no-audit /check/jangbu-[0-9]*.tgz
    cp $examples/typescript/examples/pay.js .
    node pay.js | grep -x 'exists 3800'

    java -cp "$(echo /check/jangbu-*.jar):/check" Pay | grep -x 'exists 3800'

    /check/pay-go | grep -x 'exists 3800'
}

check_image() { # COMMAND…
    test "$(id -u)" -ne 0
    test -s /usr/local/share/doc/jangbu/LICENSE
    test -s /usr/local/share/doc/jangbu/THIRD-PARTY-LICENSES.txt
    start_node "$@"
    jangbu cluster init 127.0.0.1:7401 --timeout 60s
    pay
    stop_node
}

"check_$1" "${@:2}"
