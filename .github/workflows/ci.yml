# Runs the suites of ops/test.sh as parallel jobs: in quick mode for each push, and with --full every night.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 18 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

env:
  # Empty in quick mode.
  FULL: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && '--full' || '' }}

jobs:
  # Reads the suites from their table. Kubernetes has its own job, because the runners don't have cgroup v1.
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          suites=$(ops/test.sh --list | awk 'NR > 1 && $1 != "kubernetes" { print $1 }')
          echo "suites=$(jq --raw-input --null-input --compact-output '[inputs]' <<<"$suites")" >>"$GITHUB_OUTPUT"

  # Fills the cache, so that the suites don't each compile RocksDB and the other dependencies.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2
        id: cache
        with:
          shared-key: release
      - if: steps.cache.outputs.cache-hit != 'true'
        shell: bash
        run: . ops/prepare.sh && prepare_build && build --bins --tests

  suite:
    needs: [list, dependencies]
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 90 || 360 }}
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    container:
      image: rust:1.100.1-bookworm
      # The end-to-end tests create network namespaces and mount file systems.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # Some suites read an earlier commit, such as the one that tests upgrades.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: release
          save-if: false
      # The scripts install the tools of environment.yml with it.
      - if: matrix.suite != 'default'
        uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # Only nextest retries single tests.
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      - run: ops/test.sh ${{ env.FULL }} ${{ matrix.suite }}
      # Keeps the soak's chart, samples and logs, and the inputs on which a fuzz target failed.
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.suite }}
          if-no-files-found: ignore
          path: |
            target/soak
            tests/fuzz/artifacts

  # Builds the whole Containerfile, and tests its programs with Docker Compose and on kind.
  kubernetes:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # run.sh installs its tools of environment.yml with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      - name: Build the image, and pay through compose.yaml
        run: |
          docker compose up --wait
          export JANGBU_HTTP_ENDPOINTS=http://127.0.0.1:7403,http://127.0.0.1:7413,http://127.0.0.1:7423
          export JANGBU_CLUSTER_ID=c0ffee00000000000000000000000000
          docker compose exec -T node1 jangbu ledger apply /dev/stdin < clients/rust/examples/eur.toml
          PYTHONPATH=clients/python/src python3 clients/python/examples/pay.py
          docker compose down
          docker compose up --wait
          docker compose exec -T node1 jangbu account show wallet:alice --ledger eur
          curl --fail --silent --show-error --output /dev/null http://127.0.0.1:7480/
          mkdir -p target
          docker compose cp node1:/usr/local/bin target/release
          docker compose down --volumes
      - uses: helm/kind-action@v1
        with:
          version: v0.31.0
          node_image: kindest/node:v1.34.3
          cluster_name: jangbu
          config: tests/kubernetes/kind.yaml
          kubeconfig: ${{ runner.temp }}/kubeconfig
      - name: Load the image, and add routes to the Services and pods
        run: |
          sudo BASE_IMAGE=debian:12-slim \
            tests/kubernetes/run.sh archive "$RUNNER_TEMP/image.tar"
          sudo chmod a+r "$RUNNER_TEMP/image.tar"
          kind load image-archive --name jangbu "$RUNNER_TEMP/image.tar"
          kubectl --kubeconfig "$RUNNER_TEMP/kubeconfig" get nodes --no-headers \
            --output 'custom-columns=PODS:.spec.podCIDR,ADDRESS:.status.addresses[0].address' |
            while read -r pods address; do
              sudo ip route replace "$pods" via "$address"
              sudo ip route replace 10.96.0.0/16 via "$address"
            done
      - name: Run the Kubernetes suite
        run: |
          selection=()
          [ -n "$FULL" ] || selection=(-k smoke)
          sudo env PATH="$RUNNER_TEMP/bin:$PATH" \
            tests/kubernetes/run.sh --kubeconfig "$RUNNER_TEMP/kubeconfig" --context kind-jangbu "${selection[@]}"
