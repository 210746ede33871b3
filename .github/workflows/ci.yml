# Runs the suites of ops/test.sh as parallel jobs. Each night it runs the long suite and the soak instead, and tests the
# image with Docker Compose and on kind.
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

jobs:
  # Fills the cache, so that the suites don't each compile RocksDB and the other dependencies.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v4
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
    needs: dependencies
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.suite == 'long' && 360 || 90 }}
    strategy:
      fail-fast: false
      matrix:
        suite: >-
          ${{ fromJSON(github.event_name == 'schedule'
            && '["long"]'
            || '["default", "lint", "crates", "deploy", "docs", "cluster", "clients", "events", "migration", "console", "vouchers", "budget", "sim", "checker"]') }}
    container:
      image: rust:1.95.0-bookworm
      # The end-to-end tests create network namespaces and mount file systems.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The test of upgrades builds an earlier commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: release
          save-if: false
      # The scripts install the tools of environment.yml with it.
      - if: matrix.suite != 'default'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # Only nextest retries single tests.
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      - run: ops/test.sh ${{ matrix.suite }}

  # Books rides for an hour under faults, and keeps the chart, the samples and the logs.
  soak:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    needs: dependencies
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.95.0-bookworm
      # The lab creates network namespaces and mounts file systems.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: release
          save-if: false
      # run.sh installs PostgreSQL with it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: ops/test.sh soak
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: soak
          path: target/soak

  # Builds the whole Containerfile, and tests its programs with Docker Compose and on kind.
  kubernetes:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # run.sh installs its tools of environment.yml with it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      - name: Build the image, and pay through compose.yaml
        run: |
          docker compose up --wait
          export JANGBU_HTTP_ENDPOINTS=http://127.0.0.1:7403,http://127.0.0.1:7413,http://127.0.0.1:7423
          PYTHONPATH=clients/python/src python3 clients/python/examples/pay.py
          docker compose down
          docker compose up --wait
          docker compose exec -T node1 jangbu account show 2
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
          sudo env PATH="$RUNNER_TEMP/bin:$PATH" \
            tests/kubernetes/run.sh --kubeconfig "$RUNNER_TEMP/kubeconfig" --context kind-jangbu
