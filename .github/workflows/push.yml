name: Push

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call: # by the release

permissions:
  contents: read

concurrency:
  group: push-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # The steps of .ci/run, each on a machine of its own
  debian:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: buildpack-deps:bookworm
      options: --init --privileged # The tests create namespaces and mounts.
    strategy:
      fail-fast: false
      matrix:
        target:
          - lint
          - lint-workflows
          - test SHUFFLE=1
          - test-conda
          - sim-ci
          - test-slow-backups
          - test-slow-clients
          - test-slow-cluster
          - test-slow-docs
          - test-slow-faults
          - test-slow-library
          - test-slow-others
          - test-slow-pyetcd
          - test-slow-scripts
          - test-slow-sim
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # The tests run earlier releases.
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: make ${{ matrix.target }}

  # A new user's story and the portable quick tests. Windows has no make.
  portable:
    name: ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, windows-2025, ubuntu-24.04-arm]
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.15"
      - run: python -m scripts.laptops
        env:
          CI: "" # Lets the tests that need Debian's programs be skipped.
