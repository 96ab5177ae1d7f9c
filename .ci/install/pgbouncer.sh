#!/bin/bash
# Installs the PgBouncer of Debian unstable in a cache directory if necessary, and prints the path of the program for
# testenv.Provide. Its directory contains no other program, so a test can put it first in ramd's PATH. The
# system's PgBouncer is not changed. A new copy is downloaded each month.
set -euo pipefail

# Under root the poolers run as another user, who cannot enter root's home directory.
if ((EUID == 0)); then XDG_CACHE_HOME=/var/cache; fi
umask 022

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" pgbouncer
source "$(dirname "${BASH_SOURCE[0]}")/debian.sh"

# from_unstable DIRECTORY: unpacks PgBouncer and its libraries, and links it to them.
from_unstable() {
  local apt=$1/apt root=$1/root package
  mkdir -p "$apt" "$1/bin"
  echo "deb $(find_mirror) sid main" >"$apt/sources.list"
  download_packages "$apt" pgbouncer || return
  from_debian "$apt/patchelf" patchelf || return
  for package in "$apt"/archives/{pgbouncer_,lib,zlib}*.deb; do
    dpkg-deb --extract "$package" "$root" || return
  done
  relink "$apt/patchelf" "$root" "$root/usr/sbin/pgbouncer" "$1/bin/pgbouncer" || return
  rm -r "$apt"
  "$1/bin/pgbouncer" --version
}

name=unstable-$(date +%Y-%m)
provide "$name" from_unstable
echo "$cache/$name/bin/pgbouncer"
