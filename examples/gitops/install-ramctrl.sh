#!/bin/sh
# Builds ramctrl into the directory $1. It needs git and Go. Pin the revision to the one that your clusters run.
set -eu
revision=main
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
git -C "$source" init --quiet
git -C "$source" fetch --quiet --depth 1 https://github.com/ramhq/ram "$revision"
git -C "$source" checkout --quiet FETCH_HEAD
go build -C "$source" -o "$1/ramctrl" ./cmd/ramctrl
