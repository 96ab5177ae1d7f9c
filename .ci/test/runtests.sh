#!/bin/bash
# Usage: runtests.sh AREA ARGUMENT...
#
# Runs testscripts/harness/runtests, which runs go test, prints a summary, and stops the processes that remain.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

options=(-area "$1")
shift
# In make release-check, which sets the value "all", and on GitHub, a test fails if it lacks a program.
if [[ ${RAM_TEST_NIGHTLY:-} == all || ${GITHUB_ACTIONS:-} ]]; then options+=(-require-all); fi
# GOGC is for the compiler and the tests; the ramd processes of clusters run without it.
GOGC=400 exec go run ./testscripts/harness/runtests "${options[@]}" "$@"
