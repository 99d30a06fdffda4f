name: Prepare Debian
description: Installs Python and micromamba, and for tests, the other programs that they use.
inputs:
  for-tests:
    description: Whether the job runs tests
    default: "true"
runs:
  using: composite
  steps:
    # The checkout belongs to the runner's user, whereas the container runs as root.
    - run: git config --system --add safe.directory '*'
      shell: bash
    - run: apt-get update -qq && apt-get install -qq -y python3-dev python3-venv
      shell: bash
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - if: inputs.for-tests == 'true'
      uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with:
        go-version-file: scripts/harness/go_client/go.mod
        cache: false
    - if: inputs.for-tests == 'true'
      run: .ci/install age debootstrap e2fsprogs systemd && make seaweedfs helm
      shell: bash
