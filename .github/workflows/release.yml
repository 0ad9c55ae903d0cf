name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  check-tag:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - run: .ci/publish "$GITHUB_REF_NAME"
  ci:
    needs: check-tag
    uses: ./.github/workflows/ci.yml
  full:
    needs: check-tag
    uses: ./.github/workflows/full.yml
  windows:
    needs: check-tag
    uses: ./.github/workflows/windows.yml
    secrets:
      NPCAP_OEM_USERNAME: ${{ secrets.NPCAP_OEM_USERNAME }}
      NPCAP_OEM_PASSWORD: ${{ secrets.NPCAP_OEM_PASSWORD }}
  publish:
    needs: [ci, full, windows]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - run: .ci/publish "$GITHUB_REF_NAME" packages
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
