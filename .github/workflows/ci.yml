# Runs the same targets as .ci/run. make check-workflows lints this file.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  make:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        target:
          - check
          - test
          - test-integration AREA=clusters
          - test-integration AREA=race
          - test-integration AREA=stores
          - test-integration AREA=faults
          - test-integration AREA=versions
          - test-integration AREA=sim
    # The tests install Debian's packages. They create network namespaces, TUN devices and mounts, which
    # requires a privileged container, and kill processes that an init process has to reap.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
      - run: make ${{ matrix.target }}
      - name: Keep the logs of failed tests
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ strategy.job-index }}
          path: /tmp/test*/**/*.log
          if-no-files-found: ignore
