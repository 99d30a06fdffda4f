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
          - mutation-test ARGS="--seconds 3600 --test-seconds 60 --seed $GITHUB_RUN_NUMBER"
          - test-archive
          - test-containers
          - test-extended
          - test-kubernetes
          - test-machines
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # The tests run earlier releases.
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: make ${{ matrix.target }}
