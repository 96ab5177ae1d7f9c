# Runs each part of make nightly in its own job. The log of a part with random input shows how to repeat it.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  nightly:
    name: ${{ matrix.part }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        part: [vulnerabilities, docs, openapi, browser, service, containers, fuzz, integration, sim, faults, soak]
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
      - run: make nightly PART=${{ matrix.part }} HOURS=1 SEEDS=10000 FUZZTIME=2m REQUIRE_ALL=1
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
            **/testdata/fuzz
            bin/page
            bin/schedules
          if-no-files-found: ignore
