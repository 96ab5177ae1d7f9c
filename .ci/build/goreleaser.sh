#!/bin/bash
# Runs GoReleaser with the given arguments. It comes from conda-forge, together with Syft and Cosign, which write the
# SBOMs and the signature of a release. Without micromamba, mamba or conda it is compiled, which takes several minutes
# once, and the other two are missing.
set -euo pipefail

readonly goreleaser=2.11.2 syft=1.44.0 cosign=3.0.4

source "$(dirname "${BASH_SOURCE[0]}")/../install/provide.sh" goreleaser

if [[ $conda ]]; then
  provide "goreleaser-${goreleaser}_syft-${syft}_cosign-$cosign" from_conda \
    "goreleaser=$goreleaser" "syft=$syft" "cosign=$cosign"
else
  provide "goreleaser-$goreleaser" from_go "github.com/goreleaser/goreleaser/v2@v$goreleaser"
fi
# The checkout may belong to another user.
export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory GIT_CONFIG_VALUE_0='*'
exec goreleaser "$@" 9>&-
