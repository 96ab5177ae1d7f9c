#!/bin/bash
# Runs TestOneVersion, TestOpenEqualsRestore and TestBackupEqualsBaseBackup on the oldest and the newest supported
# PostgreSQL, alongside the installed version that all other tests use. With RAM_TEST_NIGHTLY=1 it runs more tests, and
# upgrades a cluster from 18 to 19. It fails if a version cannot be installed.
#
# Each version comes from the Debian release that ships it. Its packages are unpacked into a directory, which is cached
# for a week. The tests run in a chroot of that directory, with their own network, PID and IPC namespaces.
#
#   .ci/test/versions.sh            both
#   .ci/test/versions.sh 19         one
#   RUN='TestSettings$' .ci/test/versions.sh 19
#
# Arguments that begin with "-" are flags of the soak, as make soak-versions passes them. The directories then also have
# the tools that the soak needs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
source .ci/install/debian.sh

versions=() soak_flags=()
for argument in "$@"; do
  if [[ $argument == -* ]]; then soak_flags+=("$argument"); else versions+=("$argument"); fi
done
((${#versions[@]} > 0)) || versions=(13 19)
export is_soak=${soak_flags[*]:+1} # the download runs in a new shell

readonly nightly='|TestMajorUpgradeFrom18To19$|TestFailoverWithStuckStandby$|TestRestoreAroundStatements|RetainedDeadTuples|ShutdownTimeoutOfWAL|ForTwentyRounds'
readonly run=${RUN:-TestOneVersion\$|TestOpenEqualsRestore\$|TestBackupEqualsBaseBackup\$${RAM_TEST_NIGHTLY:+$nightly}}
readonly download_timeout=600 # seconds, for one version
readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/ram-test${is_soak:+/soak}

say() { echo "versions: $*"; }

fail() {
  say "$*" >&2
  exit 1
}

# release_of VERSION: prints the Debian releases that provide the version.
release_of() {
  case $1 in
    13) echo bullseye ;;
    17) echo trixie ;;
    18) echo sid ;;
    19) echo sid experimental ;;
    *) return 1 ;;
  esac
}

# packages_of VERSION: prints the servers and tools in the version's root directory.
packages_of() {
  echo "postgresql-$1"
  (($1 != 19)) || echo postgresql-18 # for the major upgrade
  [[ ! $is_soak ]] || echo age findutils git jq mount pgbouncer python3 strace util-linux zstd
}

# download VERSION DIRECTORY RELEASE...: downloads the packages and all their dependencies.
download() {
  local version=$1 dir=$2
  shift 2
  mkdir -p "$dir"
  printf "deb $mirror %s main\n" "$@" >"$dir/sources.list"
  # Nothing else comes from experimental.
  printf '%s\n' "Package: src:postgresql-$version" 'Pin: release a=experimental' 'Pin-Priority: 990' >"$dir/preferences"
  # shellcheck disable=SC2046 # word splitting is intended
  download_packages "$dir" $(packages_of "$version") dash coreutils
}

# unpack DIRECTORY ROOT: unpacks the downloaded packages without running their scripts.
unpack() {
  local name package
  mkdir -p "$2"/{proc,dev,tmp,etc,root,src,programs}
  for name in bin sbin lib lib64; do
    mkdir -p "$2/usr/$name"
    ln -s "usr/$name" "$2/$name"
  done
  for package in "$1"/archives/*.deb; do
    # Only JIT compilation needs LLVM, which is half of the total size.
    [[ $package != */lib@(llvm|z3)* ]] || continue
    dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C "$2" \
      --exclude='./usr/share/doc' --exclude='./usr/share/man' --exclude='./usr/share/locale' --exclude='*llvmjit*'
  done
  [[ -e $2/bin/sh ]] || ln -s dash "$2/bin/sh"
  printf '%s\n' root:x:0:0::/root:/bin/sh postgres:x:101:101::/:/bin/sh nobody:x:65534:65534::/:/bin/sh >"$2/etc/passwd"
  printf '%s\n' root:x:0: postgres:x:101: >"$2/etc/group"
  echo '127.0.0.1 localhost' >"$2/etc/hosts"
  chroot "$2" /sbin/ldconfig
}

# fetch VERSION: creates the root directory for a version, unless a recent one is cached.
fetch() {
  local releases root=$cache/postgresql-$1 log=$work/$1.log
  [[ ! $(find "$root" -maxdepth 0 -mtime -7 2>/dev/null) || $(cat "$root/packages" 2>/dev/null) != $(packages_of "$1") ]] || return 0
  releases=$(release_of "$1") || fail "no Debian release is known for PostgreSQL $1"
  say "downloading PostgreSQL $1 from Debian $releases"
  # timeout requires a separate process, so run the exported function in a new shell.
  # shellcheck disable=SC2086 # word splitting is intended
  if ! timeout --foreground "$download_timeout" bash -c 'download "$@"' - "$1" "$work/$1.apt" $releases >"$log" 2>&1 ||
    ! unpack "$work/$1.apt" "$work/$1" >>"$log" 2>&1; then
    fail "cannot install PostgreSQL $1: $(grep -m1 '^E:' "$log" || tail -n1 "$log")"
  fi
  rm -rf --one-file-system "$root"
  packages_of "$1" >"$work/$1/packages"
  mv "$work/$1" "$root"
}

# test_packages prints the directories that have a selected test, among PACKAGES or else the usual ones.
test_packages() {
  local dir
  for dir in ${PACKAGES:-testscripts/* pg/backup/take}; do
    if grep -hsoP '^func \KTest\w+' "$dir"/*_test.go | grep -E "${run%%/*}" >/dev/null; then echo "$dir"; fi
  done
}

# run_in VERSION PACKAGE: runs the tests of a package with the version's root directory.
run_in() {
  local flags=(-test.v -test.run "$run" -test.timeout 20m)
  [[ ! $is_soak ]] || flags+=(-test.timeout 0 -soak.postgres "$1" "${soak_flags[@]}")
  root=$cache/postgresql-$1 programs=$work/programs source=$PWD \
    unshare --mount --pid --fork --kill-child --net --ipc bash -euc '
    ip link set lo up
    mount --bind "$root" "$root" # a mount namespace inside the chroot needs a mount point as its root
    mount -t proc proc "$root/proc"
    mount --rbind /dev "$root/dev"
    mount -t tmpfs tmpfs "$root/dev/shm"
    mount -t tmpfs tmpfs "$root/tmp"
    mkdir -p "$root/var/tmp"
    mount -t tmpfs tmpfs "$root/var/tmp"
    mount --bind "$source" "$root/src"
    mount --bind "$programs" "$root/programs"
    # This shell stays as process 1, to reap the processes that the tests kill. A dead
    # postmaster that has not been reaped would appear to PostgreSQL to be running.
    chroot "$root" /usr/bin/env -i PATH=/usr/sbin:/usr/bin HOME=/root CI="${CI:-}" RAM_TEST_PROGRAMS=/programs \
      RAM_TEST_NIGHTLY="${RAM_TEST_NIGHTLY:-${RUN:+1}}" \
      env -C "/src/$1" "/programs/${1##*/}.test" "${@:2}" || exit 1
  ' - "$2" "${flags[@]}"
}

main() {
  local version package packages passed ran=() failed=()
  local -A running
  ((EUID == 0)) || fail "only root can run other versions beside the installed one"
  type -P apt-get dpkg-deb unshare ip >/dev/null || fail "this needs apt-get, dpkg-deb, unshare and ip"
  mapfile -t packages < <(test_packages)
  ((${#packages[@]} > 0)) || fail "no test in testscripts matches $run"
  mirror=$(find_mirror)
  [[ $mirror ]] || fail "apt has no source of Debian's packages"
  shopt -s extglob
  mkdir -p "$cache"
  work=$(mktemp -d -p "$cache") # on the file system of the cache, so that mv is atomic
  trap 'rm -rf --one-file-system "$work"' EXIT
  chmod 755 "$work"
  export mirror
  export -f download download_packages private_apt packages_of
  for version in "$@"; do fetch "$version"; done
  mkdir "$work/programs"
  CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags=-w -o "$work/programs/" ./cmd/ramd ./cmd/ramctrl
  CGO_ENABLED=0 go test -trimpath -vet=off -ldflags=-w -c -o "$work/programs/" "${packages[@]/#/./}"
  for version in "$@"; do
    for package in "${packages[@]}"; do
      run_in "$version" "$package" >"$work/$version-${package##*/}.log" 2>&1 &
      running[$version-$package]=$!
    done
  done
  for version in "$@"; do
    passed=true
    for package in "${packages[@]}"; do wait "${running[$version-$package]}" || passed=false; done
    if $passed && grep -q '^--- PASS' "$work/$version"-*.log; then
      ran+=("$version")
      grep -h '^soak: seed' "$work/$version"-*.log || true
    else
      cat "$work/$version"-*.log
      failed+=("$version")
    fi
  done
  say "passed: ${ran[*]:-none}; failed: ${failed[*]:-none}"
  echo "area versions took $SECONDS s"
  ((${#failed[@]} == 0))
}

main "${versions[@]}"
