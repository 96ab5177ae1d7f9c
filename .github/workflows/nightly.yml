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
        part: [vulnerabilities, docs, openapi, browser, service, handbook, platforms, containers, fuzz, integration, sim, faults, soak]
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

  # These two need more than a Debian machine for amd64, so make nightly has no equivalent.
  arm64:
    name: platforms on arm64
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
      - run: make nightly PART=platforms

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
      - run: make packages ARCHITECTURES=amd64
      # The image omits documentation by default, but the check uses the package's example.
      - run: >-
          docker run --rm --init --shm-size 2g --volume "$PWD:/src:ro" almalinux:9 bash -euxc
          'dnf -y module enable postgresql:16;
          dnf -y --setopt=tsflags= install /src/bin/packages/ram_*.rpm postgresql-server postgresql-contrib;
          /src/.ci/smoke.sh;
          dnf -y remove ram'
