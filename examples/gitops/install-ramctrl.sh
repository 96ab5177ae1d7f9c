#!/bin/sh
# Builds ramctrl, and ramd for ramctrl dev, into the directory $1. It needs git and Go.
set -eu
# The Git URL or the absolute path of your copy of ram's source, and the commit, tag or branch that your clusters run.
repository=
revision=main
: "${repository:?set it in install-ramctrl.sh to the Git URL of your copy of ram}"
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
git -C "$source" init --quiet
git -C "$source" fetch --quiet --depth 1 "$repository" "$revision"
git -C "$source" checkout --quiet FETCH_HEAD
go build -C "$source" -o "$1/" ./cmd/ramctrl ./cmd/ramd
