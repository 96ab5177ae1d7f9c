#!/bin/bash
# Usage: golden.sh FLAG...
#
# Runs the tests of each package that has the flag -update, with that flag. The other flags are for go test.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

packages=$(grep -rlE --include='*_test.go' 'flag\.Bool(Var)?\(.*"update"' . | xargs dirname | sort -u)
# shellcheck disable=SC2086 # word splitting is intended
go test "$@" $packages -update
