#!/bin/bash
# Installs Gitea from conda-forge in the user's cache directory if necessary, and prints the path of the binary. Debian
# does not package it. Without micromamba, mamba or conda the output is empty, and the Gitea tests are skipped.
#
# The output is not a PATH, because the package includes its own git, and the tests must use the system's.
set -euo pipefail

readonly gitea=gitea=1.25.5

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" gitea

if [[ $conda ]]; then
  provide "${gitea/=/-}" from_conda "$gitea"
  type -P gitea
else
  say "micromamba is missing, so Gitea is skipped; install it to test the Git source against Gitea"
fi
