# Builds and checks the artifacts of a tag, and attaches them to a draft release. When a maintainer publishes the
# draft, this workflow pushes its image to REGISTRY/OWNER/NAME, and its chart to REGISTRY/OWNER/NAME/charts.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  release:
    types: [published]

permissions: {}

env:
  # The host of the container registry that accepts this repository's token, from the repository's variables.
  REGISTRY: ${{ vars.REGISTRY }}
  # The maintainer of the Debian package, as `Name <address>`.
  PACKAGE_MAINTAINER: ${{ vars.PACKAGE_MAINTAINER }}

defaults:
  run:
    shell: bash

jobs:
  build:
    if: github.event_name == 'push'
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    permissions:
      contents: read
    container:
      # Debian 12's C library is the oldest that the programs run with.
      image: rust:1.100.1-bookworm
      # check.sh creates namespaces and mounts.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: The repository has the variable REGISTRY
        run: test -n "$REGISTRY"
      - name: The repository has the variable PACKAGE_MAINTAINER
        run: test -n "$PACKAGE_MAINTAINER"
      - name: The tag has the version of Cargo.toml
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # The scripts install the tools of environment.yml with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # An image's name must be in lower case.
      - run: IMAGE_REPOSITORY="$REGISTRY/${GITHUB_REPOSITORY,,}" ops/release/build.sh dist
      - run: ops/release/check.sh dist
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.architecture }}
          path: dist

  # The only job that may write to the repository. It runs no code of the repository or its dependencies.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
      - name: Join the artifacts of both architectures
        run: |
          mv amd64 dist
          mv arm64/*.deb arm64/jangbu-*-linux-*.tar.gz dist/
          cd dist
          rm SHA256SUMS
          sha256sum -- * >../SHA256SUMS
          mv ../SHA256SUMS .
      - run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --title "Jangbu ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md."
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  # The only job that may write packages. It compiles nothing: the images get the programs that check.sh has tested.
  publish:
    if: github.event_name == 'release'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    steps:
      - uses: azure/setup-helm@v5
        with:
          version: v4.2.0
      # The runtime stage runs apt, which needs an emulator for arm64.
      - run: sudo apt-get update -q && sudo apt-get install -q -y buildah qemu-user-static
      - name: Download the release
        run: |
          gh release download "$GITHUB_REF_NAME"
          sha256sum --check SHA256SUMS
          echo "IMAGE=$REGISTRY/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
          echo "VERSION=${GITHUB_REF_NAME#v}" >>"$GITHUB_ENV"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
      - name: The chart's default image is the one that this job pushes
        run: helm template "jangbu-chart-$VERSION.tgz" --kube-version 1.34.0 | grep -F "$IMAGE:$VERSION"
      - name: Build the images
        run: |
          for pair in amd64:x86_64 arm64:aarch64; do
            tree=jangbu-$VERSION-linux-${pair#*:}
            tar -xf "$tree.tar.gz"
            buildah build --platform "linux/${pair%:*}" --manifest "$IMAGE:$VERSION" --build-context "programs=$tree" \
              --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
              --file "$tree/share/doc/jangbu/ops/deploy/container/Containerfile" "$tree"
          done
      - name: Push the image, and then the chart
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$TOKEN"
          buildah manifest push --all "$IMAGE:$VERSION" "docker://$IMAGE:$VERSION"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$TOKEN"
          helm push "jangbu-chart-$VERSION.tgz" "oci://$IMAGE/charts"
        env:
          TOKEN: ${{ github.token }}
