name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:
    inputs:
      part:
        description: A part of .ci/full, to run in place of .ci/run
        type: string
permissions:
  contents: read
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.part && 360 || 120 }}
    # The tests need Debian's packages, and create network namespaces as root.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --shm-size=2g
      volumes:
        - /lib/modules:/lib/modules:ro
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --system --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y kmod && modprobe br_netfilter
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/evidence check 'The tools install' .ci/install-tools
      # In a privileged container, the host's AppArmor profiles attach to programs by path, and deny
      # them the tests' directories. These copies come first on PATH, and match no profile.
      - run: cp /usr/sbin/rsyslogd /usr/bin/tcpdump /usr/local/sbin
      - run: .ci/evidence check 'The lints and tests pass' .ci/run
        if: ${{ !inputs.part }}
      - run: .ci/evidence check "The part $PART of the full run passes" .ci/full "$PART"
        if: ${{ inputs.part }}
        env:
          PART: ${{ inputs.part }}
      # This check needs the internet, and a new advisory can fail it without any change. A crate
      # that only lost its maintainer must not block a release.
      - run: .ci/evidence check 'No dependency has a known vulnerability' cargo deny check advisories --warn unmaintained
        if: ${{ !cancelled() && !inputs.part }}
      - if: always()
        uses: ./.github/actions/evidence
        with:
          status: ${{ job.status }}
          os: linux-${{ inputs.part || 'run' }}
