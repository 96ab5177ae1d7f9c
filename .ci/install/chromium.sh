#!/bin/bash
# Installs Chromium and the fonts of the screenshots from Debian's packages, unless a browser is present.
set -euo pipefail

[[ ! $(type -P chromium chromium-browser google-chrome) ]] || exit 0
if ((EUID != 0)) || ! DEBIAN_FRONTEND=noninteractive apt-get -q install -y -o DPkg::Lock::Timeout=300 \
  --no-install-recommends chromium fonts-dejavu-core fonts-inter >/dev/null; then
  echo 'browser: install the package chromium' >&2
  exit 1
fi
