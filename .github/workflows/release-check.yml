# Runs each part of make release-check in its own job, every night and for a release. Its records are not kept.
name: Release check

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: |
          echo "parts=$(.ci/release/check.sh list | jq -Rnc '[inputs] - ["arm64", "almalinux"]')" >>"$GITHUB_OUTPUT"

  part:
    needs: list
    name: ${{ matrix.part }}
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    # See ci.yml.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # TestRollingUpgrade builds the previous release
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Run the part with a new record, in which "not run" does not suffice
        run: |
          rm -rf .ci/released/checks
          make release-check PART=${{ matrix.part }}
          grep '^passed ' .ci/released/checks/*
      - name: Keep the logs of failed tests
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.part }}
          path: /tmp/test*/**/*.log
          if-no-files-found: ignore
      - name: Keep the failed inputs of fuzz targets, the schedules of the simulation, and the screenshots
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: files-${{ matrix.part }}
          path: |
            /var/tmp/ram-check.*/**/testdata/fuzz
            /var/tmp/ram-check.*/bin/page
            /var/tmp/ram-check.*/bin/schedules
          if-no-files-found: ignore

  # These two parts need other machines.
  arm64:
    name: platforms on arm64
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
      - run: .ci/systems/platforms.sh

  rpm:
    name: rpm package on AlmaLinux 9
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          check-latest: true
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/systems/almalinux.sh
