#!/bin/bash
# Installs the deb package for this machine's architecture on minimal systems of Debian 12 and 13, runs
# .ci/systems/smoke.sh there, and removes the package. It does the same with the rpm package on Debian 12, which cannot
# check the names of its dependencies; .ci/systems/almalinux.sh also installs it with dnf.
#
#   .ci/systems/platforms.sh           needs root, and gets debootstrap from Debian's packages
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

say() { echo "platforms: $SECONDS s: $*"; }

fail() {
  say "$*" >&2
  exit 1
}

# step WHAT COMMAND...: runs the command, and shows its output only if it fails.
step() {
  local what=$1
  shift
  "$@" >"$work/log" 2>&1 </dev/null || { tail -n 60 "$work/log" >&2; fail "$what failed"; }
}

# bootstrap RELEASE creates a minimal system in $root, with the packages in its directory /root.
bootstrap() {
  root=$work/$1
  debootstrap --variant=minbase "$1" "$root" "$mirror" || return
  cp /etc/apt/apt.conf.d/* "$root/etc/apt/apt.conf.d/" 2>/dev/null || true
  printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d" # prevents services from starting
  chmod +x "$root/usr/sbin/policy-rc.d"
  cp .ci/systems/smoke.sh bin/packages/ram_*.{deb,rpm} "$root/root/"
}

# inside SCRIPT [OPTION...] runs a script in $root. No process or mount outlives it. The options are for unshare.
inside() {
  root=$root script=$1 unshare --mount --pid --ipc --fork --kill-child "${@:2}" bash -euc '
    [[ $(ip -o link show up) ]] || ip link set lo up
    mount --bind "$root" "$root"
    mount -t proc proc "$root/proc"
    mount --rbind /dev "$root/dev"
    mount -t tmpfs tmpfs "$root/dev/shm"
    # This shell stays as process 1, to reap the daemons.
    chroot "$root" env -u TMPDIR PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive \
      bash -euxc "cd /root; $script" || exit 1
  '
}

# check FORMAT INSTALLATION REMOVAL
check() {
  step "the installation of the $1 package" inside "$2"
  step "the cluster from the $1 package" inside ./smoke.sh --net
  say "$1 package on $(grep ': passed$' "$work/log" | tail -n1)"
  step "the removal of the $1 package" inside "$3; test ! -e /usr/bin/ramd"
}

main() {
  local release install='apt-get -q install -y --no-install-recommends'
  ((EUID == 0)) || fail "only root can create a system"
  work=$(mktemp -d)
  trap 'rm -rf --one-file-system "$work"' EXIT
  step "the installation of debootstrap" bash -c \
    "apt-get -q update && { type -P debootstrap && type -P ip || DEBIAN_FRONTEND=noninteractive $install debootstrap iproute2; }"
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sort -u | head -n1)
  [[ $mirror ]] || fail "apt has no source of Debian's packages"
  make --no-print-directory packages ARCHITECTURES="$(dpkg --print-architecture)"
  for release in bookworm trixie; do
    step "debootstrap of $release" bootstrap "$release"
    # Debian must not create its default cluster, which would take port 5432.
    check deb "apt-get -q update; $install ./ram_*.deb postgresql; test -z \"\$(pg_lsclusters --no-header)\"" 'dpkg --purge ram'
    [[ $release != bookworm ]] || check rpm "$install rpm; rpm --install --nodeps ram_*.rpm" 'rpm --erase ram'
  done
}

main "$@"
