#!/usr/bin/env bash
# Runs the test suites.
#
#   ops/test.sh                     the default suite, to run before each commit; needs no root and no browser
#   ops/test.sh SUITE…              these suites in quick mode: fixed seeds, and at most ten minutes each once built
#   ops/test.sh --full SUITE…       the complete suites, with fresh seeds; some take hours, or need root
#   ops/test.sh [--full] all        every suite
#   ops/test.sh due [--minutes N]   builds, and then runs the most overdue suites for up to N minutes (default: 30)
#   ops/test.sh ci                  what .ci/run runs: the fixed suites, and then the most overdue ones
#   ops/test.sh --list              prints the table of suites
#
# A full run prints its seed. To repeat it: TEST_SEED=1200000 ops/test.sh --full sim
# To run a single test: cargo test -p CRATE NAME, or pytest DIRECTORY -k NAME
#
# Exit codes: 1 if a test failed, 2 for invalid arguments, 77 if this machine can't run one of the named suites.
# shellcheck disable=SC2317,SC2329 # suites and stages are called by name
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
# shellcheck source=tests/prepare.sh
. "$root/tests/prepare.sh"

# Each suite has a row here, and a function suite_NAME below. ops/ci/schedule.py and the public workflow read the table.
#
# schedule   fixed    .ci/run always runs it. These suites fill a run with an empty cache, so don't add to them.
#            spare    .ci/run runs it if time remains.
#            due      Only `due` selects it, because it depends too much on the machine.
# minutes    The duration of the quick mode on two cores, once everything is built.
# setup      The additional minutes for the suite's own builds and tools, if none of them is cached.
# paths      The suite's own directories and files. After a change to one of them, the suite is selected first.
SUITES="\
suite       schedule  minutes  setup  paths
default     fixed     3        0      .
lint        fixed     1        8      .
docs        fixed     1        1      docs README.md tests/docs
cluster     fixed     4        0      node raft-store lib ops/cli ops/cluster tests/cluster tests/harness tests/network
sim         fixed     4        0      simulation ledger node raft-store clients/rust
python      spare     4        3      clients/python clients/conformance clients/test.sh tests/released
typescript  spare     4        1      clients/typescript clients/conformance clients/test.sh tests/released
java        spare     3        1      clients/java clients/conformance clients/test.sh tests/released
go          spare     3        2      clients/go clients/conformance clients/test.sh tests/released
http        spare     2        1      node/src/api clients docs/guides/recipes docs/concepts ops/deploy/nginx tests/fixtures
ecosystems  spare     3        4      node/src/api/http/openapi.json clients
marketplace spare     2        1      examples/marketplace clients/python docs/concepts/system-design.md tests/python
publisher   spare     2        1      services/publish docs/guides/publish.md docs/guides/reporting.md docs/operating/rebooking.md docs/operating/incorrect-payments.md
tlog        spare     1        1      services/tlog docs/guides/transparency-log.md
fraud       spare     2        1      services/fraud docs/guides/fraud.md
vouchers    spare     10       2      services/vouchers tests/browser
migration   spare     4        1      ops/migrate docs/guides/migrate.md docs/guides/migrate-journals.md
console     spare     8        2      ops/console ops/cluster tests/browser tests/oidc
deploy      spare     1        1      ops/deploy
alerts      spare     8        1      ops/deploy/helm/files/alerts.yaml ops/cluster node/src/telemetry/metrics* node/src/status tests/alerts
compose     spare     1        3      compose.yaml ops/deploy/container tests/compose tests/image.sh
crates      spare     2        7      Cargo.lock *Cargo.toml .config clients/rust
linters     spare     1        2      tests/linters .github proto/*.proto *.js *.mjs *.cjs *.html *.py
budget      spare     9        1      bench/budget ledger proto raft-store
baseline    spare     1        0      simulation node/src/group node/src/leadership node/src/peers lib/transport
checker     spare     1        4      simulation
bugs        spare     2        3      simulation
fuzz        spare     1        8      tests/fuzz proto ops/formats lib/program/src/table* ops/cli/src/ledger/declaration
liveness    spare     9        1      node/src/group node/src/leadership node/src/peers node/src/status lib/transport ops/cluster/src/problems* bench/lab/src/faults
disks       spare     5        0      raft-store node/src/integrity node/src/leadership
recovery    spare     3        0      ops/cli/src/recovery raft-store/src/recover* node/src/group/stop_notice.rs docs/operating/recovery.md
upgrade     spare     2        13     tests/upgrade
kubernetes  due       2        4      ops/controller ops/deploy tests/kubernetes tests/image.sh
systemd     due       6        2      ops/deploy/systemd ops/deploy/prometheus ops/release tests/systemd docs/operating/*.md docs/security.md
soak        due       9        3      bench/lab ops/deploy/prometheus"

# The outcome of each suite that ran in a clean checkout. ops/ci/schedule.py describes the format.
HISTORY=$CARGO_TARGET_DIR/suite-history

# The default suite leaves out these packages, which take minutes to build. Other suites run their unit tests.
DEFAULT_TARGETS=(--exclude=jangbu-{cluster-tests,lab,budget,publish,tlog,fraud} --bins --tests)

suite_default() {
    stage "format" check_format
    stage "planted bugs fit the sources" simulation/bugs.sh --check
    build_for "the default suite" "${DEFAULT_TARGETS[@]}"
    stage "unit, golden and property tests, and a failover" rust_tests "${DEFAULT_TARGETS[@]}"
    stage "twelve seeds" "$binaries/jangbu-sim" run --seeds "$seed..$((seed + 12))"
    if $full; then
        stage "plain cargo test, in the dev profile" cargo test --locked --no-fail-fast
    fi
}

suite_lint() {
    stage "Python: ruff and mypy" lint_python
    stage "shell scripts" lint_shell
    stage "prose" lint_prose
    stage "the CI scheduler" python_tests ops/ci --reruns=0
    stage "clippy" clippy
    stage "documentation" cargo doc --release --locked --workspace --lib --no-deps --config 'build.rustdocflags=["-Dwarnings"]'
    build_for "all tests" --bins --tests
    stage "examples in the documentation" cargo test --release --locked --workspace --doc --no-fail-fast
}

suite_linters() {
    stage "the list of exempt files" tests/linters/run.sh exemptions
    stage "JavaScript: ESLint" tests/linters/run.sh eslint
    stage "JavaScript: types" tests/linters/run.sh tsc
    stage "Python scripts: types" tests/linters/run.sh mypy
    stage "workflows" tests/linters/run.sh actionlint
    stage "Protocol Buffers" tests/linters/run.sh buf
}

suite_crates() {
    stage "licences, duplicate and banned crates" deny licenses bans sources
    stage "the node's dependencies" check_node
    stage "the client library by itself" check_client
    stage "the shipped binaries use no unstable API" check_stable_api
    build_for "all tests" --bins --tests
    stage "shared features" check_features
    if $full; then
        stage "security advisories" deny advisories
    fi
}

suite_deploy() {
    stage "alert rules" check_alerts
    stage "Helm chart" test_chart
}

suite_alerts() {
    requires root is_root || return 0
    need faketime mkfs.ext4:e2fsprogs openssl
    need_unpacked prometheus
    build_for "all programs" --bins
    stage "health and alerts during incidents" python_tests tests/alerts --numprocesses=0
}

suite_docs() {
    build_for "all programs" --bins
    stage "the site, its help pages and its links" docs/build.sh
    stage "tutorial, README and runbook" python_tests tests/docs
}

suite_cluster() {
    need faketime
    if is_root; then
        need ip:iproute2 nft:nftables mkfs.ext4:e2fsprogs
    else
        say "SKIPPED: partitions, and full and hanging disks, are NOT tested: only root may make them"
    fi
    build_for "all tests" --bins --tests
    stage "end-to-end tests, and the lab's unit tests" rust_tests --test cluster --bin jangbu-lab
    stage "proxies, TLS versions and silent addresses" test_network
    if $full; then
        stage "recovery times after each fault" bench/lab/run.sh faults
    fi
}

suite_liveness() {
    build_for "all tests" --bins --tests
    stage "a voter that avoids the leadership" rust_tests --test cluster -- --ignored failover::
    stage "all topologies of cut links" "$binaries/jangbu-sim" run --scenario cut-links --seeds 0..74
    requires root is_root || return 0
    need ip:iproute2 nft:nftables mkfs.ext4:e2fsprogs strace faketime
    stage "payments continue while a majority is healthy" "$binaries/jangbu-lab" faults --times 1 liveness
    stage "only a slow leader is replaced" "$binaries/jangbu-lab" faults --times 1 slowness --skip "all syncs"
    if $full; then
        stage "the health check reports each other fault" \
            "$binaries/jangbu-lab" faults --times 1 --network metro --hold 1s --skip liveness --skip slowness
    fi
}

suite_disks() {
    requires root is_root || return 0
    need ip:iproute2 nft:nftables mkfs.ext4:e2fsprogs strace
    build_for "all tests" --bins --tests
    stage "deleted files, bad blocks and read errors" \
        rust_tests --test cluster -- --ignored lost_files:: bad_blocks:: failing_disks::
    stage "equally slow syncs cause no election" "$binaries/jangbu-lab" faults --times 1 "slowness: all syncs"
}

suite_recovery() {
    need strace
    build_for "all tests" --bins --tests
    stage "the recovery checklist in every layout, and crashes" rust_tests --test cluster -- --ignored recover::
}

suite_python() { test_library python; }
suite_typescript() { test_library typescript; }
suite_java() { test_library java; }
suite_go() { test_library go; }

suite_http() {
    build_for "all programs" --bins
    stage "the libraries' generated files" check_generated_files
    stage "recipes, the OpenAPI document and nginx" clients/test.sh --recipes --contract --proxy
    stage "the HTTP API of each release" python_tests tests/fixtures --reruns=0
}

suite_ecosystems() {
    build_for "all programs" --bins
    build_for "the Rust example with names" --example pay
    stage "one example in seven forms" clients/test.sh --example
    stage "generated clients for PHP and Ruby" clients/test.sh --generated
    stage "the TypeScript package" clients/typescript/test/package.sh
}

suite_marketplace() {
    build_for "all programs" --bins
    stage "the marketplace example" test_marketplace
}

suite_publisher() {
    build_for "all programs" --bins
    stage "the publisher's unit tests" rust_tests --bin=jangbu-publish
    stage "publisher" test_publisher
}

suite_tlog() {
    build_for "all programs" --bins
    stage "the transparency log's unit tests" rust_tests --bin=jangbu-tlog
    stage "transparency log" test_transparency_log
}

suite_fraud() {
    build_for "all programs" --bins
    stage "fraud detection's unit tests" rust_tests --bin=jangbu-fraud
    stage "fraud detection" test_fraud_detection
}

suite_migration() {
    build_for "all programs" --bins
    stage "migration" test_migration
}

suite_console() {
    build_for "all programs" --bins
    stage "console" ops/console/tests/run.sh
}

suite_vouchers() {
    build_for "all programs" --bins
    stage "voucher page" services/vouchers/tests/page/run.sh
    stage "paper vouchers and settlement" test_settlement
}

suite_budget() {
    need valgrind
    build_for "all programs" --bins
    stage "budgets" "$binaries/jangbu-budget"
}

suite_upgrade() {
    requires "a clone with its history" has_history || return 0
    build_for "all programs" --bins
    stage "rolling upgrade and rollback" tests/upgrade/run.sh
}

suite_sim() {
    build_for "all programs" --bins
    if $full; then
        stage "scenarios, with openraft's assertions" simulate_with_assertions --scenario all --minutes 20
        stage "random plans, with openraft's assertions" simulate_with_assertions --minutes 40
        built='' # a later suite must get the plain simulator back
    else
        stage "scenarios" "$binaries/jangbu-sim" run --scenario all --seeds 0..1
        stage "random plans" "$binaries/jangbu-sim" run --seeds 12..1000 --minutes 1.75
    fi
}

suite_baseline() {
    build_for "all programs" --bins
    stage "pauses and leader changes" "$binaries/jangbu-sim" baseline
}

suite_checker() {
    build_for "all programs" --bins
    stage "build the simulator with planted bugs" simulation/bugs.sh --unoptimized --build
    stage "the outside checker" simulation/checker/test.sh "$binaries/jangbu-sim" "$binaries/jangbu-sim-bugs"
}

suite_bugs() {
    if $full; then
        stage "all planted bugs" simulation/bugs.sh --first-seed "$seed"
    else
        # These bugs take only a few seeds to find.
        stage "a sample of the planted bugs" simulation/bugs.sh --unoptimized \
            ExistsIgnoresAmount GroupHalfBooked DedupForgetsFlushed ReadWithoutReadIndex
    fi
}

suite_fuzz() {
    if $full; then
        stage "fuzzing" tests/fuzz/run.sh 600
    else
        stage "the fuzz targets' committed inputs" tests/fuzz/run.sh --replay
    fi
}

suite_kubernetes() {
    requires "root and cgroup v1" tests/kubernetes/run.sh check || return 0
    build_for "all programs" --bins
    if $full; then
        stage "Kubernetes" tests/kubernetes/run.sh
    else
        stage "Kubernetes smoke test" tests/kubernetes/run.sh -k smoke
    fi
}

suite_compose() {
    requires root is_root || return 0
    build_for "all programs" --bins
    stage "compose.yaml" tests/compose/run.sh
}

suite_systemd() {
    requires root is_root || return 0
    build_for "all programs" --bins
    stage "the guides, on machines with systemd" tests/systemd/run.sh
}

suite_soak() {
    requires root is_root || return 0
    local soak=(bench/lab/run.sh soak --seed "$seed" --report "$CARGO_TARGET_DIR/soak")
    rm -rf "$CARGO_TARGET_DIR/soak"
    if $full; then
        stage "an hour of rides under faults" "${soak[@]}"
    else
        stage "eight minutes of rides, with every fault" "${soak[@]}" --duration 8m --fault-interval 20s
    fi
}

test_library() {
    build_for "all programs" --bins
    stage "the $1 library" clients/test.sh "--$1"
}

check_generated_files() {
    need python3
    python3 clients/generate --check
}

simulate_with_assertions() {
    build --bin jangbu-sim --config simulation/gate.toml
    # The simulator starts its own binary for each seed, so another build must not replace that binary during the run.
    local simulator=$CARGO_TARGET_DIR/assertions/jangbu-sim
    mkdir -p "${simulator%/*}"
    ln -f "$binaries/jangbu-sim" "$simulator"
    "$simulator" run --seeds "$seed..$((seed + 100000))" "$@"
}

test_chart() {
    use_tools helm:kubernetes-helm
    helm lint --strict --quiet --kube-version 1.34.0 ops/deploy/helm --values ops/deploy/tests/all-options.yaml
    python_tests ops/deploy --reruns=0 # rendering is deterministic
}

test_network() {
    need curl unshare:util-linux
    python_tests tests/network
}

test_marketplace() {
    need openssl setpriv:util-linux
    use_tools postgres:postgresql
    python_tests examples/marketplace
}

test_publisher() {
    need openssl jq kcat ps:procps setpriv:util-linux
    need_unpacked nats-server
    use_tools postgres:postgresql
    if $full; then
        python_tests services/publish --full
    else
        python_tests services/publish
    fi
}

test_transparency_log() {
    use_go
    [ -d /usr/share/gocode/src/golang.org/x/mod/sumdb ] || install_packages golang-golang-x-mod-dev
    python_tests services/tlog
}

test_fraud_detection() {
    need faketime taskset:util-linux
    python_tests services/fraud
}

test_migration() {
    need openssl setpriv:util-linux
    need_unpacked pgbouncer
    use_tools postgres:postgresql
    python_tests ops/migrate
}

test_settlement() {
    need curl faketime
    python_tests services/vouchers
}

check_format() {
    cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
    cargo fmt --all --check
    cargo fmt --check --manifest-path simulation/checker/Cargo.toml
}

clippy() {
    cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
    # Clones that share a build directory also share clippy's results, and cargo compares only file times. An argument
    # with this clone's path keeps cargo from reusing the results of another clone.
    local arguments=(--release --locked --all-targets -- -D warnings --cfg "clone=\"$root\"")
    cargo clippy --workspace "${arguments[@]}"
    cargo clippy --manifest-path simulation/checker/Cargo.toml "${arguments[@]}"
}

lint_python() {
    use_venv tests
    ruff check --no-cache
    ruff format --no-cache --check
    mypy --cache-dir /dev/null --config-file clients/python/pyproject.toml clients/python/src clients/generate
    MYPYPATH=clients/python/src mypy --cache-dir /dev/null --strict examples/marketplace/marketplace
}

lint_shell() {
    use_tools shellcheck
    git ls-files -z '*.sh' .ci/run | xargs -0 shellcheck --external-sources --shell bash
}

# Checks the English of all documents, and the programs' messages and help.
lint_prose() {
    use_tools vale
    local sources=({lib,node,ops,proto,raft-store,services,clients/rust}'/*.rs')
    local tests=(':!*/tests/*' ':!*/tests.rs' ':!*/testing/*' ':!*/testing.rs')
    git ls-files -z '*.md' "${sources[@]}" ops/console/src/web/en.js "${tests[@]}" |
        xargs -0 vale --config .config/vale.ini --output line
}

# A crate by itself must be made of the packages of the whole, or half of the tree is built again for it.
check_features() {
    local package anew
    use_crate cargo-hakari 0.9.39
    cargo hakari generate --diff || fail ".config/workspace-hack/Cargo.toml is stale" "run cargo hakari generate"
    for package in jangbu-client jangbu-node jangbu-cli; do
        anew=$(cargo test --no-run --release --locked -p "$package" --lib 2>&1 | grep -E 'Compiling|^error' || true)
        [ -z "$anew" ] || fail "cargo test -p $package builds again what the whole workspace has built: $anew" \
            "see whether .config/hakari.toml excludes one of these packages"
    done
}

# As its users get it: without the features and packages of the rest of the workspace.
check_client() {
    local tree inherited
    tree=$(cargo tree --locked -p jangbu-client --edges normal --prefix none --format '{p} [{f}]')
    inherited=$(grep -E '^(workspace-hack|openraft|opentelemetry|axum)|\[.*(test-util|server)' <<<"$tree" || true)
    [ -z "$inherited" ] || fail "jangbu-client depends on $inherited"

    need jq
    inherited=$(cargo metadata --locked --no-deps --format-version 1 | jq --raw-output --arg tree "$tree" '
        .packages[] | select(.name + " v" | inside($tree))
        | .dependencies[] | select(.kind != "dev" and (.req | startswith("="))) | .name')
    [ -z "$inherited" ] || fail "jangbu-client pins an exact version of $inherited"
    cargo check --release --locked -p jangbu-client
}

# A dependency of any program can reach the node through workspace-hack.
check_node() {
    local found
    found=$(cargo tree --locked -p jangbu-node --edges normal --prefix none |
        grep -E '^(async-nats|object_store|reqwest|hyper-rustls|regex|jangbu-program)' || true)
    [ -z "$found" ] || fail "jangbud would be built with $found"
}

# `cargo install` and RUSTFLAGS both drop the workspace's `--cfg tokio_unstable`, as do these flags for a target.
# The dev profile keeps the results apart from the other builds, and shares RocksDB's objects with them.
check_stable_api() {
    cargo check --locked --bins --package=jangbu-{cli,node,controller,publish,tlog,fraud,vouchers} \
        --config 'target."cfg(all())".rustflags=["--cap-lints=allow"]'
}

deny() {
    use_tools cargo-deny
    cargo deny --locked check --config .config/deny.toml "$@"
}

check_alerts() {
    need_unpacked promtool:prometheus
    promtool check config ops/deploy/prometheus/prometheus.yml # and the rules that it loads
    promtool test rules ops/deploy/prometheus/alerts.test.yaml
}

# nextest, if it is installed, runs the tests of all binaries side by side: two for each CPU, as most of them wait.
rust_tests() {
    local runner=(test)
    export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((2 * $(nproc)))}
    ! cargo nextest --version >/dev/null 2>&1 || runner=(nextest run)
    cargo "${runner[@]}" --release --locked --workspace --no-fail-fast "$@" 2>&1 | tee -a "$report"
}

# Builds cargo's targets under a name, unless this run has built them. Nothing can be tested without them.
build_for() {
    local name=$1
    shift
    [[ $built != *"[$name]"* ]] || return 0
    built+="[$name]"
    stage "build $name" build "$@"
    [ "$outcome" = passed ] || exit 1
}

# Runs a command, which ends at its first error, and notes its outcome and time. Later stages run even if it failed.
stage() {
    local name=$1 started=$SECONDS line
    shift
    say "$name"
    set +e
    (set -e; "$@")
    # shellcheck disable=SC2181 # in a condition, `set -e` would be ignored
    if [ $? -eq 0 ]; then outcome=passed; else outcome=FAILED suite_outcome=failed status=1; fi
    set -e
    printf -v line '%-6s %3d min %02d s  %s' "$outcome" $(((SECONDS - started) / 60)) $(((SECONDS - started) % 60)) "$name"
    echo "$line" >&2
    summary+=("$line")
}

print_summary() {
    say "summary"
    printf '%s\n' "${summary[@]}"
    printf '       %3d min %02d s  in all\n' $((SECONDS / 60)) $((SECONDS % 60))
    # From `Summary [ 1.2s] 10 tests run: 10 passed, 1 skipped` and `test result: ok. 10 passed; 0 failed; …`.
    awk '/^ *Summary \[|^test result:/ { for (i = 1; i < NF; i++) count[substr($(i + 1), 1, 6)] += $i }
        END { if (NR) printf "\n%d passed, %d failed\n", count["passed"], count["failed"] }' "$report"
    print_retried_tests
    rm "$report" "$RETRIED_TESTS"
}

# The runners of Python and JavaScript tests write to RETRIED_TESTS. nextest prints `TRY 2 PASS [ 1.2s] … NAME`.
print_retried_tests() {
    awk '$1 == "TRY" && $2 == 2 { print $NF }' "$report" >>"$RETRIED_TESTS"
    [ -s "$RETRIED_TESTS" ] || return 0
    printf '\nThese tests failed at first, and were retried. One that then passed is flaky:\n'
    sort -u "$RETRIED_TESTS" | sed 's/^/  /'
}

is_root() { [ "$(id -u)" -eq 0 ]; }

has_history() { [ "$(git rev-parse --is-shallow-repository)" = false ]; }

# Runs a command that checks this machine. If the check fails, marks the current suite as skipped, and returns 1.
requires() { # DESCRIPTION COMMAND…
    "${@:2}" && return
    suite_outcome=skipped
    summary+=("SKIPPED              $suite, which needs $1")
    [ "$status" -ne 0 ] || status=77
    return 1
}

# Prints the commit that is checked out, or nothing if the checkout has uncommitted changes.
clean_commit() {
    local changes
    changes=$(git status --porcelain --untracked-files=normal) || return 0
    [ -n "$changes" ] || git rev-parse HEAD
}

# Runs suites, and records each outcome unless the checkout differs from the commit at which the run started.
run_suites() {
    local commit suite
    commit=$(clean_commit)
    binaries=$CARGO_TARGET_DIR/release report=$(mktemp) built='' status=0 summary=()
    RETRIED_TESTS=$(mktemp)
    export RETRIED_TESTS
    trap print_summary EXIT
    # A suite that is stopped at a deadline still fails if an earlier stage failed.
    trap 'exit $((status == 1 ? 1 : 143))' TERM

    seed=0
    if $full; then
        seed=${TEST_SEED:-$((RANDOM * 100000))}
        say "TEST_SEED=$seed"
    fi
    export TEST_SEED=$seed PROPTEST_RNG_SEED=$seed

    mkdir -p "$CARGO_TARGET_DIR"
    for suite in "$@"; do
        suite_outcome=passed
        "suite_$suite"
        if [[ $suite_outcome != skipped && -n $commit && $commit == "$(clean_commit)" ]]; then
            echo "$(date +%s) $suite $suite_outcome $commit" >>"$HISTORY"
        fi
    done
    exit "$status"
}

# Builds everything first, so that the scheduler can estimate this machine's speed from the tests alone.
build_for_scheduler() {
    prepare_build
    need python3
    say "build all programs and tests"
    build --bins --tests || exit 1
}

exec_scheduler() { exec python3 -B ops/ci/schedule.py --history "$HISTORY" "$@"; }

usage_error() {
    printf 'error: %s\n  -> see ops/test.sh --help, and ops/test.sh --list for the suites\n' "$1" >&2
    exit 2
}

case " $* " in
    *" --help "* | *" -h "*) exec sed -n '/^# shellcheck/q; 2,$s/^# \?//p' ops/test.sh ;;
    " --list ") exec echo "$SUITES" ;;
    " ci ")
        build_for_scheduler
        exec_scheduler ci --elapsed-seconds "$SECONDS"
        ;;
    " due "*)
        [[ $* =~ ^due( --minutes [1-9][0-9]*)?$ ]] || usage_error "due accepts only --minutes, with a positive integer"
        build_for_scheduler
        exec_scheduler "$@"
        ;;
esac

full=false
suites=()
for argument in "$@"; do
    if [ "$argument" = --full ]; then
        full=true
    elif [ "$argument" = all ]; then
        mapfile -t -O ${#suites[@]} suites < <(awk 'NR > 1 { print $1 }' <<<"$SUITES")
    elif declare -F "suite_$argument" >/dev/null; then
        suites+=("$argument")
    else
        usage_error "unknown suite: $argument"
    fi
done
[[ ${TEST_SEED:-0} =~ ^(0|[1-9][0-9]*)$ ]] || usage_error "TEST_SEED must be a non-negative integer"
prepare_build
run_suites "${suites[@]:-default}"
