name: Windows
on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
env:
  # The tests of native mode use these addresses on an adapter of their own.
  HA_OWN_ADDRESS: 192.0.2.1
  HA_SPARE_ADDRESS: 192.0.2.100
defaults:
  run:
    shell: bash
jobs:
  platform-tests:
    runs-on: windows-2022
    timeout-minutes: 90
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup default 1.95
      # The tests run their own program as an action, so ordinary users must not be able to replace it.
      - run: echo "CARGO_TARGET_DIR=$USERPROFILE/t" >>"$GITHUB_ENV"
      - run: cargo test --locked --profile=wine -p ha-agent --test=windows -- --test-threads=1
      - name: Run the test that wine cannot run
        if: ${{ !cancelled() }}
        run: cargo test --locked --profile=wine -p ha-agent --test=windows -- --ignored powershell_scripts
      # Native mode is experimental, so its tests do not block a release.
      - id: adapter
        if: ${{ !cancelled() }}
        continue-on-error: ${{ github.ref_type == 'tag' }}
        shell: powershell
        run: ./tests/private-adapter.ps1
      - name: Test the IP Helper calls of native mode
        continue-on-error: ${{ github.ref_type == 'tag' }}
        if: ${{ !cancelled() && steps.adapter.outcome == 'success' }}
        run: cargo test --locked --profile=wine -p ha-agent --test=windows -- --ignored "native::"

  # A release publishes these same files.
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # Debian 12 determines the oldest glibc that the Linux packages support.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          # tests/upgrade-msis reads the installer sources of 0.3.0.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --system --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y dpkg-dev python3 rpm unzip
      - run: packaging/windows/toolchain
      - run: packaging/release target/packages
      - run: tests/upgrade-msis target/packages
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages
          if-no-files-found: error
          retention-days: 7

  msi:
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        os: [windows-2022, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: packages
          path: packages
      - run: tests/msi packages
      - if: failure()
        run: cp /c/ProgramData/ha-agent/logs/ha-agent.log packages
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.os }}
          path: packages/*.log

  native-mode:
    if: github.ref_type != 'tag'
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        os: [windows-2022, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: packages
          path: packages
      - run: unzip packages/ha-agent-*-x64.zip
      - id: adapter
        shell: powershell
        run: ./tests/private-adapter.ps1
      - run: tests/native-mode ha-agent selftest
      - if: ${{ !cancelled() && steps.adapter.outcome == 'success' }}
        run: tests/native-mode ha-agent cluster
      - if: failure()
        run: cp /c/ProgramData/ha-agent/logs/ha-agent.log ha-agent
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: native-mode-${{ matrix.os }}
          path: |
            ha-agent/selftest.txt
            ha-agent/ha-agent.log
