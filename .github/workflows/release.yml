# Publishes the artifacts in .goreleaser.yaml for a tag such as v1.2.0, if CI and the release check pass. The
# repository variable REGISTRY names the container registry, which must accept the workflow's token, as GitHub's own
# does.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  release-check:
    uses: ./.github/workflows/release-check.yml

  release:
    needs: [test, release-check]
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
      id-token: write # for the signature of the checksums
    steps:
      - if: vars.REGISTRY == ''
        run: echo 'set the repository variable REGISTRY to the host of the container registry' >&2 && exit 1
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          # go.mod names the oldest release. A published binary needs the latest security fixes.
          go-version: "1.26"
          check-latest: true
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The image for arm64 installs Debian's packages under emulation.
      - uses: docker/setup-qemu-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ${{ vars.REGISTRY }}
          username: ${{ github.actor }}
          password: ${{ secrets.GITHUB_TOKEN }}
      - run: sudo apt-get update && sudo apt-get install --yes libzstd-dev
      - run: make release VERSION="$GITHUB_REF_NAME"
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
          IMAGE: ${{ vars.REGISTRY }}/${{ github.repository }}
