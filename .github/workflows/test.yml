# The tests that need only Node, lint and types, the comparison with etcd, and the release of a tag.
# The full checks are .ci/run and .ci/long, which need root on Debian. long.yml runs most of the latter.
# Neither workflow has run on GitHub yet.
name: test

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          cache: npm
      - run: npm ci && npm test
      - run: npm run test:medium
      - run: npm run check

  # A release does not wait for these systems.
  other-systems:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          cache: npm
      - run: npm ci && npm test
      - run: npm run test:medium

  compat:
    runs-on: ubuntu-latest
    # The suite compares with Debian 12's etcd 3.4 too, and its DNS test needs a mount namespace.
    container:
      image: node:26-bookworm
      options: --init --cap-add SYS_ADMIN --security-opt apparmor=unconfined
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          # Earlier releases are built from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: stable
          cache: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: npm ci
      - run: .ci/run programs references compat

  release:
    if: github.ref_type == 'tag'
    needs: [test, compat]
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Check that the tag names the package's version
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      - run: sudo apt-get update && sudo apt-get install -y rpm
      # Naming each kind makes a missing tool an error.
      - run: npm ci && npm run package -- --only tarball --only wheel --only linux-wheel --only archive --only deb --only rpm --only sbom
      - name: Create the release, with all files and SHA256SUMS
        run: gh release create "$GITHUB_REF_NAME" packages/* --verify-tag --notes "See the [changelog]($CHANGELOG)."
        env:
          CHANGELOG: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}/CHANGELOG.md
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
