#!/bin/bash
# Compiles ramctrl for both architectures of macOS, and runs go vet on its packages.
# shellcheck disable=SC2016,SC2086 # go list expands the templates, and word splitting is intended
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

export GOOS=darwin GOARCH=arm64
go build -o /dev/null ./cmd/ramctrl

# The tests need Linux, and go vet has no flag that omits them. An overlay therefore hides their files.
readonly own_package='{{with .Module}}{{if .Main}}{{$.ImportPath}}{{end}}{{end}}'
readonly tests='{{range .TestGoFiles}}"{{$.Dir}}/{{.}}":"" {{end}}{{range .XTestGoFiles}}"{{$.Dir}}/{{.}}":"" {{end}}'
packages=$(go list -deps -f "$own_package" ./cmd/ramctrl)
hidden=$(go list -f "$tests" $packages | tr -d '\n' | sed 's/:"" "/:"","/g')
overlay=$(mktemp)
trap 'rm -f "$overlay"' EXIT
echo "{\"Replace\": {$hidden}}" >"$overlay"
go vet -overlay "$overlay" $packages

GOARCH=amd64 go build -o /dev/null ./cmd/ramctrl
