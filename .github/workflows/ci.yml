# Runs the suites of ops/test.sh as parallel jobs. Each night it runs the nightly suite instead.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 18 * * *"

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

env:
  # The cache looks for the build inside the clone.
  CARGO_TARGET_DIR: target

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
    timeout-minutes: ${{ matrix.suite == 'nightly' && 360 || 90 }}
    strategy:
      fail-fast: false
      matrix:
        suite: >-
          ${{ fromJSON(github.event_name == 'schedule'
            && '["nightly"]'
            || '["default", "lint", "docs", "cluster", "clients", "events", "migration", "console", "vouchers", "budget", "sim"]') }}
    container:
      image: rust:1.95.0-bookworm
      # The end-to-end tests create network namespaces and mount file systems.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: release
          save-if: false
      # The image has no micromamba, and Debian's Go is too old for the Go library.
      - if: matrix.suite == 'clients'
        uses: actions/setup-go@v5
        with:
          go-version: "1.26.3"
          cache: false
      - if: matrix.suite == 'lint'
        uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - if: matrix.suite == 'docs'
        uses: taiki-e/install-action@v2
        with:
          tool: mdbook@0.5.2
      # Only nextest retries single tests.
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      - run: CARGO_TARGET_DIR="$PWD/target" ops/test.sh ${{ matrix.suite }}
