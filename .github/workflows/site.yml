# Publishes the documentation on GitHub Pages, when a maintainer starts this workflow.
name: Site

on: workflow_dispatch

permissions: {}

concurrency: site

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container: rust:1.100.1-bookworm
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # ci.yml fills this cache.
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: release
          save-if: false
      - name: Build the programs, whose help is a part of the site
        shell: bash
        run: . ops/prepare.sh && prepare_build && build --bins
      # The scripts install the tools of environment.yml with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: docs/build.sh target/site
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/site

  # The only job that may write. It runs no code of the repository.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - uses: actions/deploy-pages@v5
        id: deployment
