#!/usr/bin/env bash
#
# with-debian-postgresql.sh VERSION SCRIPT [PACKAGE...]: runs a script as an unprivileged user, with a PostgreSQL
# version that only Debian's development suites provide, and with the additional packages. The packages and their
# dependencies are unpacked into a temporary root directory, and are not installed. All processes that the script starts
# are terminated when it exits.
set -euo pipefail

if [ "$(id -u)" != 0 ]; then
    echo 'this needs root, to run a script in a root directory of its own' >&2
    exit 2
fi

# The host's own mirror. Its other sources have no experimental release.
read -r mirror < <(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian') || {
    echo "apt knows no mirror of Debian; if this is Debian, 'apt-get update' helps" >&2
    exit 2
}

apt=$(mktemp -d)
trap 'rm -rf --one-file-system "$apt"' EXIT
root=$apt/root
mkdir -p "$apt"/{lists,archives}/partial "$root"
printf 'deb %s %s main\n' "$mirror" sid "$mirror" experimental >"$apt/sources.list"
# Nothing else comes from experimental.
printf '%s\n' "Package: src:postgresql-$1" 'Pin: release a=experimental' 'Pin-Priority: 990' >"$apt/preferences"
touch "$apt/status" # nothing is installed there
get() {
    apt-get -qq -o Dir::State="$apt" -o Dir::State::status="$apt/status" -o Dir::Cache="$apt" \
        -o Dir::Etc::sourcelist="$apt/sources.list" -o Dir::Etc::sourceparts=/dev/null \
        -o Dir::Etc::preferences="$apt/preferences" -o Dir::Etc::preferencesparts=/dev/null \
        -o APT::Install-Recommends=false -o APT::Sandbox::User=root "$@" >"$apt/log"
}
get update
get -y --download-only install base-files bash coreutils "postgresql-$1" "${@:3}"
for package in "$apt"/archives/*.deb; do dpkg-deb -x "$package" "$root"; done

chmod 755 "$apt"
chmod 1777 "$root/tmp"
ln -s bash "$root/bin/sh"
echo 'postgres:x:101:101::/tmp:/bin/sh' >"$root/etc/passwd"
cp "$2" "$root/finding"
unshare --mount --pid --ipc --fork --kill-child bash -c '
    mount --rbind /dev "$0/dev"
    mount -t proc proc "$0/proc"
    chroot --userspec=101:101 "$0" /usr/bin/env -i PATH=/usr/bin bash /finding
' "$root"
