# Runs the same targets as .ci/run. make check-workflows lints this file.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  make:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        target:
          - check
          - test test-integration AREA='packages sim' RAM_CI_RECORD=/tmp/short-tests.json --keep-going
          - test-integration AREA=clusters
          - test-integration AREA=race
          - test-integration AREA=stores
          - test-integration AREA=faults
          - test-integration AREA=versions
    # The tests install Debian's packages. They create network namespaces, TUN devices and mounts, which
    # requires a privileged container, and kill processes that an init process has to reap.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # TestRollingUpgrade builds the previous release
      # The scripts in .ci use it to install PostgreSQL 15, 17 and 18, Gitea, MinIO, SeaweedFS, Garage and client drivers.
      - uses: mamba-org/setup-micromamba@v2
        if: contains(matrix.target, 'test-integration')
        with:
          init-shell: none
      # On GitHub, a test fails if one of these programs is missing.
      - run: make ${{ matrix.target }}
      - name: Keep the logs of failed tests
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ strategy.job-index }}
          path: /tmp/test*/**/*.log
          if-no-files-found: ignore

  # .ci/run only cross-compiles ramctrl for macOS.
  macos:
    name: ramctrl on macOS
    runs-on: macos-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          check-latest: true
      - run: CGO_ENABLED=0 go build -o bin/ ./cmd/ramctrl
      - run: .ci/systems/offline.sh bin/ramctrl
