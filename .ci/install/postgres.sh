#!/bin/bash
# Installs several major versions of PostgreSQL from conda-forge if necessary, and prints their program directories,
# separated by colons: the value of RAM_TEST_BINDIRS. Debian's stable release has only one version. Without micromamba,
# mamba or conda the output is empty, and the tests that need two versions are skipped. Arguments such as 14.23
# select other versions.
#
# Tests of major upgrades take both sides from here. No version may have a later release date than a higher one, because
# a minor release cannot always be upgraded to a release that preceded it.
set -euo pipefail

versions=(postgresql=15.18 postgresql=17.10 postgresql=18.6)
[[ ! ${RAM_TEST_NIGHTLY:-} ]] || versions+=(postgresql=16.14)
(($# == 0)) || versions=("${@/#/postgresql=}")

# Under root the servers run as another user, who cannot enter root's home directory.
if ((EUID == 0)); then XDG_CACHE_HOME=/var/cache; fi
umask 022

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" postgres

if [[ ! $conda ]]; then
  say "micromamba is missing, so other versions of PostgreSQL are skipped; install it to test major upgrades"
  exit 0
fi
dirs=()
for version in "${versions[@]}"; do
  provide "${version/=/-}" from_conda "$version"
  dirs+=("$cache/${version/=/-}/bin")
done
(IFS=: && echo "${dirs[*]}")
