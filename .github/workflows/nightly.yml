name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: nightly

jobs:
  # The simulators and the faults choose fresh seeds, and print how to replay a failure.
  debian:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: buildpack-deps:bookworm
      options: --init --privileged --cgroupns=host # The tests run containers of their own.
      volumes: [/tmp] # Their overlays cannot be stacked on the container's.
    strategy:
      fail-fast: false
      matrix:
        target:
          - sim SECONDS=600
          - faults
          - mutants
          - test-archive
          - test-extended
          - test-machines
          - test-stand-ins
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # The tests run earlier releases.
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: make ${{ matrix.target }}

  # Outside a container, so that the tests use the runner's Docker Engine.
  containers:
    name: make test-containers
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # The tests build the image of an earlier release.
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version-file: scripts/harness/go_client/go.mod
          cache: false
      - run: make test-containers
