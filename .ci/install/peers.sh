#!/bin/bash
# Installs the pgBackRest and Patroni of Debian unstable in a cache directory if necessary, and prints the
# directory of their programs, which make compare puts first in PATH. The system's packages are not changed. A new copy is
# downloaded each month.
set -euo pipefail

# Under root the programs run as another user, who cannot enter root's home directory.
if ((EUID == 0)); then XDG_CACHE_HOME=/var/cache; fi
umask 022

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" peers
source "$(dirname "${BASH_SOURCE[0]}")/debian.sh"

# from_unstable DIRECTORY: unpacks the products with their dependencies, which include Python.
from_unstable() {
  local apt=$1/apt root=$1/root package python program
  mkdir -p "$apt" "$1/bin"
  echo "deb $(find_mirror) sid main" >"$apt/sources.list"
  download_packages "$apt" pgbackrest patroni python3-etcd || return
  from_debian "$apt/patchelf" patchelf || return
  for package in "$apt"/archives/*.deb; do
    dpkg-deb --extract "$package" "$root" || return
  done
  python=$(realpath "$root/usr/bin/python3")
  relink "$apt/patchelf" "$root" "$root/usr/bin/pgbackrest" "$1/bin/pgbackrest" || return
  relink "$apt/patchelf" "$root" "$python" "$python" || return # Python finds its modules relative to its own path
  for program in patroni patronictl; do
    sed "1c#!$python" "$root/usr/bin/$program" >"$1/bin/$program" && chmod +x "$1/bin/$program" || return
  done
  rm -r "$apt"
  # PostgreSQL's user cannot write the bytecode, and Patroni would compile its modules at each start.
  "$python" -m compileall -qq "$root"/usr/lib/python3* || true
  "$1/bin/pgbackrest" version && "$1/bin/patroni" --version
}

name=sid-$(date +%Y-%m)
provide "$name" from_unstable
echo "$cache/$name/bin"
