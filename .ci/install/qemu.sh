#!/bin/bash
# Installs the static emulator of arm64 programs from Debian 13 in a cache directory if necessary, and prints its path.
# The QEMU of Debian 12 rejects PR_SET_CHILD_SUBREAPER, without which ram starts no server.
set -euo pipefail

# Under root PostgreSQL runs as another user, who cannot enter root's home directory.
if ((EUID == 0)); then XDG_CACHE_HOME=/var/cache; fi
umask 022

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" qemu
source "$(dirname "${BASH_SOURCE[0]}")/debian.sh"

# from_trixie DIRECTORY
from_trixie() {
  local apt=$1/apt
  mkdir -p "$apt" "$1/bin"
  echo "deb $(find_mirror) trixie main" >"$apt/sources.list"
  download_packages "$apt" qemu-user || return
  dpkg-deb --extract "$apt"/archives/qemu-user_*.deb "$apt/root" || return
  mv "$apt/root/usr/bin/qemu-aarch64" "$1/bin/" || return
  rm -r "$apt"
}

provide trixie from_trixie
echo "$cache/trixie/bin/qemu-aarch64"
