#!/usr/bin/env bash
# Tests the client libraries and the HTTP API, on scripted nodes and on a real cluster with TLS. The binaries must be
# built.
#
#   clients/test.sh           all parts
#   clients/test.sh --PART…   only these:
#     --python, --typescript, --java, --go
#                  one library: the scripts of conformance/, and planted bugs that they must find; 5,000 concurrent
#                  calls while the leader is killed; and the installed package with its examples and its
#                  program of tests/released
#     --recipes    the code of docs/guides/recipes, and the card recipe against a model
#     --contract   the OpenAPI document against a node, with schemathesis
#     --proxy      payments through nginx, with the configuration of ops/deploy
#     --example    only on request: the example with names, from five libraries, curl and the command line, which must
#                  be retries of each other. It needs a new cluster, so put it first, and Rust's example pay.
#     --generated  only on request: PHP and Ruby clients, generated from the OpenAPI document, call every route
#     --benchmark  only on request: the libraries' rates; 8 minutes, on a quiet machine.
#                  LIBRARIES="Java Go" measures only those.
set -euo pipefail
clients=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cd "$clients"
# shellcheck source=tests/prepare.sh
. ../tests/prepare.sh
need python3 openssl curl
use_binaries jangbu jangbud
use_venv clients

work=$(mktemp -d)
trap 'jangbu dev stop --dir "$work/jangbu-dev" >/dev/null 2>&1 || true; rm -rf "$work"' EXIT
export PYTHONPATH="$clients/python/src"
# These processes end before the optimizing compiler has paid for itself.
java=(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC)
runner_python=(python3 python/tests/vectors.py)
runner_typescript=(node typescript/test/vectors.js)
runner_java=("${java[@]}" -cp "$work/java" io.jangbu.Vectors)
runner_go=("$work/go-vectors")
# The runners for Java and Go don't read names. The unit tests of those libraries cover names instead.
WITHOUT_NAMES='^(?!139-)'
# The first and the last version among the classifiers of python/pyproject.toml.
PYTHON_OLDEST=3.9
PYTHON_LATEST=3.15

compile() { # FROM TO
    find "$1" -name '*.java' -print0 | xargs -0 javac -J-XX:TieredStopAtLevel=1 -encoding UTF-8 --release 17 -Xlint:all,-serial -Werror -d "$2"
}

# Creates $work/python-VERSION, an empty virtual environment. Without micromamba, that version must be on the PATH.
prepare_python() { # VERSION
    # Not in $tools, where conftest.py would find its `openssl`, and put this Python on the PATH of other suites.
    local prefix=$cache/interpreters/python-$1
    if [ ! -x "$prefix/bin/python$1" ] && command -v micromamba >/dev/null; then
        say "installing Python $1"
        rm -rf "$prefix"
        micromamba create -q -y -p "$prefix" -c conda-forge "python=$1"
    fi
    PATH=$prefix/bin:$PATH "python$1" -m venv --without-pip "$work/python-$1" ||
        fail "there is no python$1" "install Python $1 or micromamba, and run this again"
}

prepare_typescript() {
    use_node
    typescript/build.sh
}

prepare_java() {
    need javac:default-jdk-headless
    compile java/src "$work/java"
}

# The tests build everything with the race detector, so that the standard library is compiled only once.
prepare_go() {
    use_go
    need gcc
    # The package "weak" came with Go 1.24.
    go list weak &>/dev/null || fail "$(go version) is too old" "install Go 1.24 or later, or micromamba"
    export CGO_ENABLED=1 CC=gcc GOFLAGS="$GOFLAGS -race" GORACE="halt_on_error=1 atexit_sleep_ms=0"
    go build -C go -o "${runner_go[0]}" ./internal/vectors
}

# Changes one line of a copy of the library. The scripts must fail then, or they would prove nothing.
planted() { # LANGUAGE FILE EXPRESSION SCRIPT
    local copy=$work/planted-$1 report=$work/report-$1 runner
    rm -rf "$copy"
    mkdir "$copy"
    tar -c --exclude=node_modules "$1" | tar -x -C "$copy"
    sed -i "$3" "$copy/$1/$2"
    ! cmp -s "$1/$2" "$copy/$1/$2" || fail "the planted bug no longer fits $1/$2: $3" "update it in clients/test.sh"
    local -n command=runner_$1
    runner=("${command[@]}")
    case $1 in
        java) # Only the changed file is compiled; its classes come first on the class path.
            CLASSPATH=$work/java compile "$copy/$1/$2" "$copy/classes"
            runner=("${java[@]}" -cp "$copy/classes:$work/java" io.jangbu.Vectors)
            ;;
        go)
            runner=("$copy/vectors")
            go build -C "$copy/go" -o "${runner[0]}" ./internal/vectors
            ;;
        *) runner[1]=$copy/${runner[1]} ;;
    esac
    if RETRIED_TESTS=/dev/null conformance/node.py --only "^$4-" "${runner[@]}" >"$report"; then
        fail "the script $4 doesn't find the planted bug in $1: $3"
    fi
    grep -q "^FAILED $4" "$report" || fail "the runner of $1 breaks with the planted bug: $3"
    echo "$4 finds it: $1, $3"
}

# Starts three nodes, unless they run, and reads with the `curl` line that `jangbu dev start` prints.
start_cluster() {
    [ -z "${CLUSTER:-}" ] || return 0
    (
        cd "$work"
        jangbu dev start --timeout 60s | sed -n 's/^  curl /curl -sS --fail --retry 5 /p' | sh -e >listed
        grep -qF '[]' listed || fail "the curl line of jangbu dev start doesn't show an empty cluster: $(cat listed)"
        for id in 1 2; do jangbu account create --id $id --ledger 700 --code 1 --timeout 60s >/dev/null; done
        jangbu token create shop --role writer --ledgers 700 --out token --timeout 60s >/dev/null
        jangbu token create contract --role writer --ledgers all --out token-of-all --timeout 60s >/dev/null
    )
    export CLUSTER=$work/jangbu-dev JANGBU_CA=$work/jangbu-dev/certs/client-authority.crt JANGBU_TOKEN
    JANGBU_TOKEN=$(cat "$work/token")
}

# Runs a test that can pass only once on a cluster. If it fails, the cluster is discarded, and a retry gets a new one.
on_cluster() {
    start_cluster
    "$@" && return
    jangbu dev stop --dir "$CLUSTER" >/dev/null
    rm -r "$CLUSTER" "$work"/*token*
    unset CLUSTER JANGBU_CA JANGBU_TOKEN
    return 1
}

# Runs a command with the variables that a README's reader has.
in_dev_shell() (
    unset JANGBU_TOKEN # it grants only ledger 700, and Go's ConfigFromEnv would read it
    eval "$(jangbu dev env --dir "$CLUSTER")"
    "$@"
)

test_python() {
    prepare_python "$PYTHON_OLDEST"
    say "Python $PYTHON_OLDEST: the first conformance scripts"
    conformance/node.py --only '^[0-3].-' "$work/python-$PYTHON_OLDEST/bin/python3" python/tests/vectors.py

    prepare_python "$PYTHON_LATEST"
    # `use_venv` then installs the packages for this version apart from those of the other suites.
    local PATH=$work/python-$PYTHON_LATEST/bin:$PATH cache=$cache/python-$PYTHON_LATEST
    use_venv clients
    check_library python
}

test_typescript() {
    prepare_typescript
    check_library typescript
}

test_java() {
    prepare_java
    check_library java
}

test_go() {
    prepare_go
    check_library go
}

check_library() { # LANGUAGE
    local -n library_runner=runner_$1
    say "$1: conformance scripts, and planted bugs"
    "scripts_$1"

    say "$1: transactions after a crash, bursts of calls, and killed leaders"
    start_cluster
    retried conformance/transactions.py "${library_runner[@]}"
    retried conformance/load.py "${library_runner[@]}"

    declare_eur
    "package_$1"

    say "$1: the example, and its retry from the command line"
    expect_output "(created|exists) 3800" "example_$1"
    expect_output "exists exists" example_command_line
}

scripts_python() {
    conformance/node.py "${runner_python[@]}"
    conformance/node.py "${runner_python[@]}" --async
    python_tests clients/python
    planted python src/jangbu/_cluster.py 's/if failed.reached:/request.note_doubt(None)\n                &/' 04
    planted python src/jangbu/_cluster.py 's/request.pause(pause)/&; request.seal().path += "0"/' 02
    planted python src/jangbu/_calls.py 's/results = iter(/results = reversed(/' 30
    planted python src/jangbu/_calls.py 's/return not is_chain_open/return True/' 31
    planted python src/jangbu/_dispatcher.py 's/self._resend(ticket)/&; ticket.doubt = None/' 32
    planted python src/jangbu/_request.py 's/ticket.error = error/&; ticket.doubt = None/' 124
    planted python src/jangbu/_steps.py 's/result.state != "held"/False/' 60
}

scripts_typescript() {
    conformance/node.py "${runner_typescript[@]}"
    # With the `fetch` of browsers, which don't tell whether and how often they have sent a request, and have
    # certificates and connections of their own, and must have no secret.
    conformance/node.py --only '^(?!(05|06|07|10|17|18|19|38|42|45|47|50|51|52|53|56|58|62|63|66|67|70|80|87|88|89|90|91|92|11[0-4]|12[016])-)' node --conditions=browser typescript/test/vectors.js
    npm test --prefix typescript >"$work/report" || { cat "$work/report"; exit 1; }
    npm run --silent --prefix typescript lint
    # The bugs are planted in the compiled files, which saves a build for each bug.
    planted typescript dist/cjs/cluster.js 's/inDoubt ||= outcome/inDoubt = outcome/' 04
    planted typescript dist/cjs/cluster.js 's/await pause(pauseMs, signal);/& payload.request.path += "0";/' 02
    planted typescript dist/cjs/queue.js 's/offset += .*events.length/offset = 0/' 30
    planted typescript dist/cjs/client.js 's/ && !isChainOpen//' 31
    planted typescript dist/cjs/queue.js 's/call.flight = undefined;/& call.inDoubt = false;/' 32
    planted typescript dist/cjs/queue.js 's#timeoutMs / 2#timeoutMs / 8#' 98
    planted typescript dist/cjs/transactions.js 's/return key.step === "capture" ||/return/' 96
}

scripts_java() {
    conformance/node.py --only "$WITHOUT_NAMES" "${runner_java[@]}"
    "${java[@]}" -ea -cp "$work/java" io.jangbu.ClientTest
    "${java[@]}" -ea -cp "$work/java" io.jangbu.AddressesTest "$work/java-addresses"
    planted java src/main/java/io/jangbu/Retries.java 's/inDoubt |= failed/inDoubt = failed/' 04
    planted java src/main/java/io/jangbu/Retries.java 's/boolean isLast/request = new Request<>(request.method(), request.path() + 0, request.body(), request.ids(), request.parse()); &/' 02
    planted java src/main/java/io/jangbu/Batch.java 's/from += count;//' 30
    planted java src/main/java/io/jangbu/Writes.java 's/has("linked")/has("")/' 31
    planted java src/main/java/io/jangbu/Batcher.java 's/call.batch = null;/& call.inDoubt = false;/' 32
}

scripts_go() {
    conformance/node.py --only "$WITHOUT_NAMES" "${runner_go[@]}"
    [ -z "$(gofmt -l go)" ] || fail "the Go library isn't formatted" "run gofmt -w clients/go"
    go vet -C go ./...
    go test -C go -vet=off -count=1 -run ^Test .
    planted go cluster.go 's/inDoubt = inDoubt || /inDoubt = /' 04
    planted go flight.go 's/offset += c.eventsCount()//' 30
}

test_benchmark() {
    prepare_typescript
    prepare_java
    prepare_go
    start_cluster
    # As in a service, Java has its optimizing compiler, and Go has no race detector.
    go build -C go -race=false -o "$work/go-benchmark" ./internal/vectors
    local name rows=()
    local -A commands=(
        [Python]="${runner_python[*]}"
        [TypeScript]="${runner_typescript[*]}"
        [Java]="java -cp $work/java io.jangbu.Vectors"
        [Go]="$work/go-benchmark"
    )
    for name in ${LIBRARIES:-Python TypeScript Java Go}; do
        rows+=("$name=${commands[$name]:?is not a library}")
    done
    conformance/load.py --benchmark "${rows[@]}"
}

test_proxy() {
    say "nginx in front of the cluster"
    # The configuration is for Debian's nginx, whose stream module is a file of its own.
    [ -e /usr/lib/nginx/modules/ngx_stream_module.so ] || unpack_packages nginx libnginx-mod-stream
    start_cluster
    retried conformance/proxy.py
}

package_python() {
    say "Python: wheel"
    cp -r python "$work/python" # setuptools builds in the source directory
    pip wheel --quiet --no-index --no-build-isolation --wheel-dir "$work" "$work/python"
    pip install --quiet --no-index --target "$work/site" "$work"/jangbu-*.whl
    # The wheel's entry point provides the fixtures.
    PYTHONPATH=$work/site pytest --quiet --noconftest -c /dev/null -p no:cacheprovider python/tests/plugin_suite.py
    PYTHONPATH=$work/site in_dev_shell python3 python/tests/readme.py
    PYTHONPATH=$work/site in_dev_shell python3 ../tests/released/wallet.py
    PYTHONPATH=$work/site:conformance retried python3 python/tests/preload.py
}

package_typescript() {
    say "TypeScript: npm package, and its types"
    npm pack --silent --ignore-scripts --pack-destination "$work" ./typescript >/dev/null
    mkdir "$work/app"
    cp typescript/examples/*.js ../tests/released/wallet.ts "$work/app"
    node typescript/test/readme.js >"$work/app/readme.js"
    (
        cd "$work/app"
        echo '{"type": "module", "private": true}' >package.json
        # These old versions check that the type definitions work with TypeScript 5, as the README says.
        npm install --silent --no-audit --prefer-offline "$work"/jangbu-*.tgz typescript@5.9.3 @types/node@20.19.25
        npx tsc --noEmit --allowJs --checkJs --strict --noImplicitAny false --skipLibCheck false \
            --module nodenext --target es2022 --types node ./*.js wallet.ts
    )
    expect_output "(created|exists) 3800" node "$work/app/pay.js"
    in_dev_shell node "$work/app/readme.js"
    in_dev_shell node "$work/app/wallet.ts"
    retried in_dev_shell conformance/service.py node "$work/app/service.js"
}

package_java() {
    say "Java: jar"
    compile java/src/main "$work/jar"
    jar --create --file "$work/jangbu.jar" -C "$work/jar" .
    CLASSPATH=$work/jangbu.jar compile java/examples "$work/examples"
    expect_output "(created|exists) 3800" "${java[@]}" -cp "$work/jangbu.jar:$work/examples" Pay
    cat java/README.md ../docs/reference/library-transfers.md >"$work/java-pages.md"
    in_dev_shell "${java[@]}" -cp "$work/java" io.jangbu.Readme "$work/java-pages.md" "$work/jangbu.jar"
    in_dev_shell "${java[@]}" -cp "$work/jangbu.jar" ../tests/released/Wallet.java
    retried in_dev_shell conformance/service.py "${java[@]}" -cp "$work/jangbu.jar:$work/examples" Service
}

package_go() {
    say "Go: the README's program in a module of its own, and the examples"
    mkdir -p "$work/shop/third_party"
    cp -r go "$work/shop/third_party/jangbu"
    awk '/^package main/ { inside = 1 } /^```$/ { inside = 0 } inside' go/README.md >"$work/shop/main.go"
    (
        cd "$work/shop"
        go mod init shop
        grep '^    go mod .*third_party' "$clients/go/README.md" | GOPROXY=off sh -e
        in_dev_shell go run .
        in_dev_shell go run "$clients/../tests/released/wallet.go"
        retried in_dev_shell go test -C "$clients/go" -vet=off -count=1 -run ^Example .
    )
}

# Each function example_FORM sends the same two steps, which leave 38.00 in the wallet.
example_python() {
    python3 python/examples/pay.py
}

example_typescript() {
    node typescript/examples/pay.js
}

example_java() {
    "${java[@]}" -cp "$work/java" java/examples/Pay.java
}

example_go() {
    go run -C go ./examples
}

example_rust() {
    "$BINARIES/examples/pay"
}

ORDER='{"items": [{"name": "food", "amount": "1200", "sources": [{"account_id": "wallet:alice"}],
    "to": "restaurant:luigi", "splits": [{"account_id": "fees", "kind": "fee", "share": "10/100"}]}]}'

example_curl() {
    local transactions=https://${JANGBU_HTTP_ENDPOINTS%%,*}/v1/ledgers/eur/transactions
    local put=(curl -sS --fail-with-body --cacert "$JANGBU_CA" --cert "$JANGBU_CERT" --key "$JANGBU_KEY" -X PUT)
    local top_up='{"items": [{"amount": "5000", "sources": [{"account_id": "bank"}], "to": "wallet:alice"}]}'
    "${put[@]}" "$transactions/top-up-1" --json "$top_up" | print_status
    "${put[@]}" "$transactions/order:17" --json "$ORDER" | print_status
}

example_command_line() {
    jangbu transaction pay top-up-1 --ledger eur --from bank --to wallet:alice --amount 50.00 -o json | print_status
    # With a named ledger, the command line takes decimals where the API takes minor units.
    jangbu transaction pay order:17 --ledger eur --file - -o json <<<"${ORDER/1200/12.00}" | print_status
}

print_status() {
    python3 -c 'import json, sys; print(json.load(sys.stdin)["status"])'
}

declare_eur() {
    in_dev_shell jangbu ledger apply rust/examples/eur.toml --timeout 60s >/dev/null
}

# Fails unless the command succeeds, and its lines, joined by spaces, match the pattern.
expect_output() { # PATTERN COMMAND…
    local output
    output=$(in_dev_shell "${@:2}" | paste -s -d ' ')
    [[ $output =~ ^$1$ ]] || fail "$2 printed \"$output\" instead of \"$1\""
}

test_example() {
    say "the example with names, in seven forms"
    prepare_typescript
    prepare_java
    prepare_go
    start_cluster
    declare_eur
    expect_output "created created" example_command_line
    expect_output "exists exists" example_curl
    # A library raises an error if either step differs from the booked one.
    expect_output "paid" example_rust
    local language
    for language in python typescript java go; do
        expect_output "exists 3800" "example_$language"
    done
}

test_recipes() {
    say "the recipes"
    start_cluster
    retried on_cluster conformance/recipes.py
    say "the card recipe against a model, with a killed leader"
    retried on_cluster conformance/card_model.py "${TEST_SEED:-0}"
}

test_contract() {
    say "the OpenAPI document against a node"
    start_cluster
    retried on_cluster check_contract
}

check_contract() {
    # Its generated requests name any ledger.
    (cd "$work" && JANGBU_TOKEN=$(cat token-of-all) "$clients/conformance/contract.py" --seed "${TEST_SEED:-0}")
}

test_generated() {
    say "clients that are generated from the OpenAPI document"
    retried on_cluster conformance/generated/run.sh
}

[ $# -gt 0 ] || set -- --recipes --contract --proxy --python --typescript --java --go
for part in "$@"; do
    declare -F "test_${part#--}" >/dev/null || fail "unknown argument $part" "see the head of clients/test.sh"
    "test_${part#--}"
done
