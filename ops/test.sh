#!/usr/bin/env bash
# Runs the tests, in tiers. Times are for two cores, when everything is built.
#
#   ops/test.sh            before a commit: format, unit, golden and property tests, a failover with real processes,
#                          and ten simulated seeds. No root, no browser; 4 minutes
#   ops/test.sh SUITE…     slower suites:
#       lint       clippy, ruff, mypy, shellcheck, and rustdoc with its examples
#       crates     licences, duplicates and features of dependencies; that the Rust library and fuzz targets compile
#       deploy     the alert rules and the Helm chart, without a cluster
#       docs       the site and its links, the tutorial, the README's examples, and the programs' help
#       cluster    end-to-end tests with real processes; as root also partitions, and full and hanging disks
#       clients    the libraries for Python, TypeScript, Java and Go, the recipes, and the OpenAPI document
#       ecosystems PHP and Ruby clients from the OpenAPI document; the TypeScript package under Jest, tsc and a bundler
#       events     the publisher with its sinks, the transparency log, fraud detection, and their guides
#       migration  `jangbu migrate` and `jangbu reconcile`, on a temporary PostgreSQL
#       console    the console, in a browser
#       vouchers   the voucher pages, in a browser; paper vouchers and settlement
#       budget     instructions, allocations and bytes written for each transfer
#       upgrade    a rolling upgrade from an older build under load, and its rollback
#       sim        every scenario of the simulation, and two minutes of seeds
#       checker    the outside checker of histories, on clean seeds and on planted bugs
#       kubernetes the Helm chart, its controller and auto scaling, on a real Kubernetes; as root
#       compose    the commands of compose.yaml in the image, without a Docker engine; as root
#       soak       an hour of rides under faults, with a backup and the SQL copy; its chart is in target/soak; as root
#   ops/test.sh ci         what .ci/run runs: the default, lint, docs, cluster and sim
#   ops/test.sh nightly    kubernetes, compose, soak and long; hours, as root
#   ops/test.sh long       crates, deploy, clients, ecosystems, events, migration, console, vouchers, budget, upgrade,
#                          checker, plain cargo test, advisories, all faults, fuzzing, planted bugs, and scenarios and
#                          random plans with fresh seeds and openraft's assertions; hours, as root
#
# A failed test with real processes runs again, and the summary names it.
# One test: cargo test -p CRATE NAME, or pytest DIRECTORY -k NAME.
# The exit code is 1 if a stage failed, 2 for an unknown suite.
# shellcheck disable=SC2317,SC2329 # suites and stages are called by name
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
# shellcheck source=tests/prepare.sh
. "$root/tests/prepare.sh"

# The default tier leaves out these packages, which take minutes to build. The suite that uses each runs its unit tests.
DEFAULT_TIER=(--exclude=jangbu-{cluster-tests,lab,budget,publish,tlog,fraud} --bins --tests)

suite_default() {
    stage "format" check_format
    stage "planted bugs fit the sources" simulation/bugs.sh --check
    build_for "the default tier" "${DEFAULT_TIER[@]}"
    stage "unit, golden and property tests, and a failover" rust_tests "${DEFAULT_TIER[@]}"
    stage "ten seeds" "$binaries/jangbu-sim" run --seeds 0..10
}

suite_lint() {
    stage "Python: ruff and mypy" lint_python
    stage "shell scripts" lint_shell
    stage "clippy" clippy
    stage "documentation" cargo doc --release --locked --workspace --lib --no-deps --config 'build.rustdocflags=["-Dwarnings"]'
    build_for "all tests" --bins --tests
    stage "examples in the documentation" cargo test --release --locked --workspace --doc --no-fail-fast
}

suite_crates() {
    stage "licences, duplicate and banned crates" deny licenses bans sources
    stage "the node's dependencies" check_node
    stage "the client library by itself" check_client
    # The fuzz targets are a workspace of their own, for other compiler flags.
    stage "fuzz targets compile" cargo check --release --locked --manifest-path tests/fuzz/Cargo.toml
    build_for "all tests" --bins --tests
    stage "shared features" check_features
}

suite_deploy() {
    stage "alert rules" check_alerts
    stage "Helm chart" test_chart
}

suite_docs() {
    build_for "all programs" --bins
    stage "the site, its help pages and its links" docs/build.sh
    stage "tutorial and README" python_tests tests/docs
}

suite_cluster() {
    if [ "$(id -u)" -eq 0 ]; then
        need ip:iproute2 nft:nftables mkfs.ext4:e2fsprogs
    else
        say "SKIPPED: partitions, and full and hanging disks, are NOT tested: only root may make them"
    fi
    build_for "all tests" --bins --tests
    stage "end-to-end tests, and the lab's unit tests" rust_tests --test cluster --bin jangbu-lab
    stage "proxies, TLS versions and silent addresses" test_network
}

suite_clients() {
    build_for "all programs" --bins
    stage "libraries" clients/test.sh
    stage "the HTTP API of each release" python_tests tests/fixtures --reruns=0
}

suite_ecosystems() {
    build_for "all programs" --bins
    stage "generated clients" clients/test.sh --generated
    stage "the TypeScript package" clients/typescript/test/package.sh
}

suite_events() {
    build_for "all programs" --bins
    stage "unit tests of these programs" rust_tests --bin=jangbu-{publish,tlog,fraud}
    stage "publisher" test_publisher
    stage "transparency log" test_transparency_log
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
    build_for "all programs" --bins
    stage "rolling upgrade and rollback" tests/upgrade/run.sh
}

suite_sim() {
    build_for "all programs" --bins
    stage "scenarios" "$binaries/jangbu-sim" run --scenario all --seeds 0..1
    stage "seeds" "$binaries/jangbu-sim" run --seeds 10..400 --minutes 2
}

suite_checker() {
    build_for "all programs" --bins
    stage "build the simulator with planted bugs" simulation/bugs.sh --quick
    stage "the outside checker" simulation/checker/test.sh "$binaries/jangbu-sim" "$binaries/jangbu-sim-bugs"
}

suite_kubernetes() {
    build_for "all programs" --bins
    stage "Kubernetes" tests/kubernetes/run.sh
}

suite_compose() {
    build_for "all programs" --bins
    stage "compose.yaml" tests/compose/run.sh
}

suite_soak() {
    as_root rm -rf "$CARGO_TARGET_DIR/soak"
    stage "an hour of rides under faults" bench/lab/run.sh soak --report "$CARGO_TARGET_DIR/soak"
}

# With nothing built, this must stay under 75 minutes on two slow cores. Building takes most of that time, so a new
# slow suite belongs in `long`.
suite_ci() {
    suite_default
    suite_lint
    suite_docs
    suite_cluster
    suite_sim
}

suite_nightly() {
    suite_kubernetes
    suite_compose
    suite_soak
    suite_long
}

# The public workflow runs this suite in a container. It has other jobs for the soak, and for Kubernetes and Compose.
suite_long() {
    local first=$((RANDOM * 100000))
    local seeds=$first..$((first + 100000))
    suite_crates
    suite_deploy
    suite_clients
    suite_ecosystems
    suite_events
    suite_migration
    suite_console
    suite_vouchers
    suite_budget
    suite_upgrade
    suite_checker
    stage "plain cargo test, in the dev profile" cargo test --locked --no-fail-fast
    stage "security advisories" deny advisories
    stage "all faults" bench/lab/run.sh faults
    stage "fuzzing" env -u CARGO_TARGET_DIR tests/fuzz/run.sh 600
    stage "planted bugs" simulation/bugs.sh
    build_for "the simulator with assertions" --bin jangbu-sim --config simulation/gate.toml
    stage "scenarios with seeds from $first" "$binaries/jangbu-sim" run --scenario all --seeds "$seeds" --minutes 20
    stage "random plans with seeds from $first" "$binaries/jangbu-sim" run --seeds "$seeds" --minutes 40
}

test_chart() {
    use_tools helm:kubernetes-helm
    need_unpacked promtool:prometheus
    helm lint --strict --quiet --kube-version 1.34.0 ops/deploy/helm --values ops/deploy/tests/all-options.yaml
    python_tests ops/deploy --reruns=0 # rendering is deterministic
}

test_network() {
    need curl unshare:util-linux
    python_tests tests/network
}

test_publisher() {
    need openssl kcat ps:procps setpriv:util-linux
    need_unpacked nats-server
    use_tools postgres:postgresql
    python_tests services/publish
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
    cargo clippy --release --locked --workspace --all-targets -- -D warnings
    cargo clippy --release --locked --manifest-path simulation/checker/Cargo.toml --all-targets -- -D warnings
}

lint_python() {
    use_venv tests
    ruff check --no-cache
    ruff format --no-cache --check
    mypy --cache-dir /dev/null --config-file clients/python/pyproject.toml clients/python/src clients/generate
}

lint_shell() {
    use_tools shellcheck
    git ls-files -z '*.sh' .ci/run | xargs -0 shellcheck --external-sources --shell bash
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

deny() {
    use_tools cargo-deny
    cargo deny --locked check --config .config/deny.toml "$@"
}

check_alerts() {
    need_unpacked promtool:prometheus
    promtool check rules ops/deploy/prometheus/alerts.yaml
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
    if [ $? -eq 0 ]; then outcome=passed; else outcome=FAILED status=1; fi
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

[ $# -gt 0 ] || set -- default
for suite in "$@"; do
    declare -F "suite_$suite" >/dev/null && continue
    sed -n '/^# shellcheck/q; 2,$s/^# \?//p' "$root/ops/test.sh"
    [ "$suite" != --help ] && [ "$suite" != -h ] || exit 0
    printf '\nerror: there is no suite %s\n' "$suite" >&2
    exit 2
done

prepare_build
binaries=$CARGO_TARGET_DIR/release report=$(mktemp) built='' status=0 summary=()
RETRIED_TESTS=$(mktemp)
export RETRIED_TESTS
trap print_summary EXIT
for suite in "$@"; do "suite_$suite"; done
exit "$status"
