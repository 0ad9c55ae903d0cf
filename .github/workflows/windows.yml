name: Windows
on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:
    secrets:
      NPCAP_OEM_USERNAME:
        required: false
      NPCAP_OEM_PASSWORD:
        required: false
permissions:
  contents: read
env:
  # The tests use these addresses on an adapter of their own.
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
      - run: rustup default 1.100
      # The tests run their own program as an action, so ordinary users must not be able to replace it.
      - run: echo "CARGO_TARGET_DIR=$USERPROFILE/t" >>"$GITHUB_ENV"
      - run: .ci/evidence check 'The platform tests pass' cargo test --locked --profile=wine -p ha-agent --test=windows -- --test-threads=1
      - name: Run the test that wine cannot run
        if: ${{ !cancelled() }}
        run: .ci/evidence check 'PowerShell actions run' cargo test --locked --profile=wine -p ha-agent --test=windows -- --ignored powershell_scripts
      # Native mode is experimental, so its tests do not block a release.
      - id: adapter
        if: ${{ !cancelled() }}
        continue-on-error: ${{ github.ref_type == 'tag' }}
        run: .ci/evidence check 'The IP Helper tests have an adapter' powershell -NoProfile -NonInteractive -File tests/windows/private-adapter.ps1
      - name: Start the capture
        if: ${{ !cancelled() }}
        continue-on-error: true
        shell: powershell
        run: |
          . ./tests/windows/machine.ps1
          Start-Capture ip-helper
      - name: Test the IP Helper calls of native mode
        continue-on-error: ${{ github.ref_type == 'tag' }}
        if: ${{ !cancelled() && steps.adapter.outcome == 'success' }}
        run: .ci/evidence check 'The IP Helper calls work' cargo test --locked --profile=wine -p ha-agent --test=windows -- --ignored "native::"
      - if: always()
        uses: ./.github/actions/evidence
        with:
          status: ${{ job.status }}
          os: windows-2022

  # A release publishes these same files.
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # Debian 12 determines the oldest glibc that the Linux packages support.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          # tests/windows/upgrade-msis reads the installer sources of 0.3.0.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --system --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y dpkg-dev python3 rpm unzip
      - run: .ci/evidence check 'The Windows toolchain installs' packaging/windows/toolchain
      - run: .ci/evidence check 'The packages build' packaging/release target/packages
      - run: .ci/evidence check 'The upgrade packages build' tests/windows/upgrade-msis target/packages
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: target/packages
          if-no-files-found: error
          retention-days: 7
      - if: always()
        uses: ./.github/actions/evidence
        with:
          status: ${{ job.status }}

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
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - run: .ci/evidence check 'The MSI installs, upgrades and uninstalls' tests/windows/msi packages
      - if: always()
        uses: ./.github/actions/evidence
        with:
          status: ${{ job.status }}
          os: ${{ matrix.os }}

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
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      # Setup refuses a program in a folder that ordinary users can write to, such as the workspace.
      - run: unzip packages/ha-agent-*-x64.zip -d ~
      - id: adapter
        shell: powershell
        run: ./tests/windows/private-adapter.ps1
      - name: Start the capture
        if: ${{ !cancelled() }}
        continue-on-error: true
        shell: powershell
        run: |
          . ./tests/windows/machine.ps1
          Start-Capture native-mode
      - run: .ci/evidence check 'The self-test finds no fault' tests/windows/native-mode ~/ha-agent selftest
      - if: ${{ !cancelled() && steps.adapter.outcome == 'success' }}
        run: .ci/evidence check 'A killed, suspended or stopped agent loses the VIP' tests/windows/native-mode ~/ha-agent cluster
      - if: always()
        uses: ./.github/actions/evidence
        with:
          status: ${{ job.status }}
          os: ${{ matrix.os }}

  first-day:
    if: github.ref_type != 'tag'
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        os: [windows-2022, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - shell: powershell
        run: ./tests/windows/private-adapter.ps1
      - shell: powershell
        timeout-minutes: 35
        run: ./tests/windows/first-day.ps1
      - if: always()
        uses: ./.github/actions/evidence
        with:
          status: ${{ job.status }}
          os: ${{ matrix.os }}

  # A container's network may differ from a real one, so a failure here does not fail the workflow.
  container:
    if: github.ref_type != 'tag'
    continue-on-error: true
    needs: packages
    runs-on: windows-2022
    timeout-minutes: 40
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - shell: powershell
        timeout-minutes: 30
        run: ./tests/windows/container.ps1
      - if: always()
        uses: ./.github/actions/evidence
        with:
          status: ${{ job.status }}
          os: windows-2022

  # A job's condition cannot read secrets. This job lets GitHub show packet-mode as skipped, not as passed.
  npcap-secrets:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      present: ${{ steps.secrets.outputs.present }}
    steps:
      - id: secrets
        name: Report whether packet-mode can run
        env:
          PRESENT: ${{ secrets.NPCAP_OEM_USERNAME != '' && secrets.NPCAP_OEM_PASSWORD != '' }}
        run: |
          echo "present=$PRESENT" >>"$GITHUB_OUTPUT"
          if [ "$PRESENT" != true ]; then
            reason='needs the secrets NPCAP_OEM_USERNAME and NPCAP_OEM_PASSWORD: see CONTRIBUTING.md'
            echo "::warning::packet-mode: not run. It $reason"
            printf '| check | result | detail |\n|---|---|---|\n| packet-mode | not run | %s |\n' "$reason" >>"$GITHUB_STEP_SUMMARY"
          fi

  # Packet mode is the default, so a failure here blocks a release.
  packet-mode:
    needs: [packages, npcap-secrets]
    if: needs.npcap-secrets.outputs.present == 'true'
    runs-on: windows-2022
    timeout-minutes: 55
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - shell: powershell
        timeout-minutes: 10
        env:
          NPCAP_OEM_USERNAME: ${{ secrets.NPCAP_OEM_USERNAME }}
          NPCAP_OEM_PASSWORD: ${{ secrets.NPCAP_OEM_PASSWORD }}
        run: ./tests/windows/npcap.ps1
      - shell: powershell
        timeout-minutes: 35
        run: ./tests/windows/packet-mode.ps1
      - if: always()
        uses: ./.github/actions/evidence
        with:
          status: ${{ job.status }}
          os: windows-2022
