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
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    # Debian's Python is too old, and that of setup-python needs the runner's newer glibc. Only the
    # interpreter goes on the path, so that the tests keep using Debian's other programs.
    - run: |
        micromamba create --quiet --yes --prefix /opt/python --channel conda-forge python=3.15
        ln -s /opt/python/bin/python3 /opt/python/bin/python3.15 /usr/local/bin/
      shell: bash
    - if: inputs.for-tests == 'true'
      uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with:
        go-version-file: scripts/harness/go_client/go.mod
        cache: false
    - if: inputs.for-tests == 'true'
      run: .ci/install age debootstrap e2fsprogs systemd && make seaweedfs helm
      shell: bash
