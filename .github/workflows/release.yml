name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

concurrency: release-${{ github.ref }}

jobs:
  tests:
    name: Tests
    uses: ./.github/workflows/push.yml

  # The archive is compiled on Debian, because a newer glibc would add symbols that 2.28 lacks.
  debian:
    name: make ${{ matrix.target }} on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container:
      image: buildpack-deps:bookworm
      options: --init
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, target: release }
          - { runner: ubuntu-24.04, target: release-archive }
          - { runner: ubuntu-24.04-arm, target: release-archive }
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          for-tests: "false"
      - run: make check-tag ${{ matrix.target }} TAG="$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: ${{ matrix.target }}-${{ matrix.runner }}
          path: dist
          if-no-files-found: error

  docker:
    name: make ${{ matrix.target }} on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        target: [release-wheels, release-image]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.15"
      - run: make check-tag ${{ matrix.target }} TAG="$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: ${{ matrix.target }}-${{ matrix.runner }}
          path: dist
          if-no-files-found: error

  # GitHub creates a missing environment without any protection, so check it first.
  approval:
    name: Check that publishing needs an approval
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      actions: read # to read the environment's rules
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: make check-approval
        env:
          GH_TOKEN: ${{ github.token }}

  pypi:
    name: Publish the Python packages
    needs: [tests, debian, docker, approval]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      id-token: write # for trusted publishing
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          path: dist
          merge-multiple: true
      # Not the etcd3 alias, whose name on PyPI belongs to python-etcd3
      - run: mkdir pypi && mv dist/pyetcd_* pypi
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2
        with:
          packages-dir: pypi
          skip-existing: true # Lets you repeat an upload that has failed halfway.

  github:
    name: Publish the archives, the image and the chart
    needs: [tests, debian, docker, approval]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write # to create the release
      packages: write # to push the image
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          path: dist
          merge-multiple: true
      - run: |
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          make publish IMAGE="$REGISTRY/${GITHUB_REPOSITORY,,}"
        env:
          GH_TOKEN: ${{ github.token }}
          REGISTRY: ghcr.io # GitHub's own, which is the only one that accepts this token
