#!/bin/bash
# Runs GoReleaser with the given arguments. It comes from conda-forge, together with Syft, which writes the SBOMs of a
# release. Without micromamba, mamba or conda it is compiled, which takes several minutes once, and Syft is missing.
set -euo pipefail

readonly goreleaser=2.11.2 syft=1.44.0

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" goreleaser

if [[ $conda ]]; then
  provide "goreleaser-${goreleaser}_syft-$syft" from_conda "goreleaser=$goreleaser" "syft=$syft"
else
  provide "goreleaser-$goreleaser" from_go "github.com/goreleaser/goreleaser/v2@v$goreleaser"
fi
# The checkout may belong to another user.
export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory GIT_CONFIG_VALUE_0='*'
exec goreleaser "$@" 9>&-
