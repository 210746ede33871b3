# Builds and checks the artifacts of a tag, and attaches them to a draft release. A maintainer publishes the draft.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions: {}

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: read
    container:
      # Debian 12's C library is the oldest that the programs run with.
      image: rust:1.95.0-bookworm
      # check.sh creates namespaces and mounts.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: The tag has the version of Cargo.toml
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # The image has no micromamba to install these.
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26.3"
          cache: false
      - run: ops/release/build.sh dist
      - run: ops/release/check.sh dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist

  # The only job that may write. It runs no code of the repository or its dependencies.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --title "Jangbu ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md."
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
