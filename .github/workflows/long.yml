# Runs .ci/long every week, with a runner for each stage. A job's container cannot run these stages,
# which need containers, cgroups or emulators of their own: clients, install, package, project.
name: long

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  stage:
    strategy:
      fail-fast: false
      matrix:
        stage:
          - beside-etcd
          - cluster
          - dcs
          - etcd-e2e
          - kit
          - lab
          - lab-check
          - leaks
          - power-cuts
          - scale
          - simulation
          - speed
          - storage
    runs-on: ubuntu-latest
    # The stages need Debian 12's packages, namespaces and loop devices.
    container:
      image: node:26-bookworm
      options: --init --privileged --volume /dev:/dev
    timeout-minutes: 120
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
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/long tools build ${{ matrix.stage }}
