# shellcheck shell=bash
# Sourced by the scripts that install test dependencies in the user's cache directory. The argument names a subdirectory
# of the cache, which is locked until the script exits. $conda is the path of a conda client, or empty.

readonly area=$1
readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/ram-test/$area
readonly nodejs=nodejs=22
readonly npm_before=2026-12-26 # pins the dependencies of npm packages

say() { echo "$area: $*" >&2; }

find_conda() {
  PATH=$PATH:/usr/local/bin:$HOME/.local/bin:$HOME/bin:/opt/conda/bin type -P "${MAMBA_EXE:-micromamba}" mamba conda | head -n1
}

# provide NAME COMMAND...: adds the cache directory NAME to PATH. If its installation is incomplete, it first runs the
# command with that directory as the first argument.
provide() {
  local dir=$cache/$1 installer=$2
  shift 2
  if [[ ! -e $dir/.complete ]]; then
    say "installing ${dir##*/}"
    rm -rf "$dir"
    "$installer" "$dir" "$@" >"$cache/install.log" 2>&1 </dev/null || {
      cat "$cache/install.log" >&2
      say "cannot install ${dir##*/}; see the output above"
      exit 1
    }
    touch "$dir/.complete"
  fi
  PATH=$dir/bin:$PATH
}

# name_of ITEM...: prints a directory name that changes with the pinned versions.
name_of() { (IFS=_ && echo "${*//[=@:]/-}"); }

from_conda() { "$conda" create --yes --override-channels --channel conda-forge --prefix "$@"; }

from_npm() { npm install --global --ignore-scripts --no-audit --no-fund --before "$npm_before" --prefix "$@"; }

# Optimization would double the build time. The standard library has the Makefile's flags, and so is already compiled.
from_go() {
  GOBIN=$1/bin CGO_ENABLED=0 GOFLAGS='' go install -trimpath -tags disable_grpc_modules \
    -gcflags='all=-N -l -dwarf=false' -gcflags=std=-dwarf=false -ldflags='-s -w' "$2"
}

apt_update() { apt-get -q -o DPkg::Lock::Timeout=300 update >/dev/null </dev/null; }

apt_install() {
  say "installing Debian's $*"
  apt_update
  DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=300 \
    install --no-install-recommends "$@" >/dev/null </dev/null
}

# from_debian DIR PACKAGE: unpacks a package without its dependencies, which could upgrade the system's PostgreSQL.
from_debian() (
  mkdir -p "$1" && cd "$1" || exit
  apt-get -q download "$2" || { apt_update && apt-get -q download "$2"; } || exit
  dpkg-deb --extract "$2"_*.deb . && rm "$2"_*.deb
)

provide_npm() {
  if type -P npm >/dev/null; then return 0; fi
  if [[ $conda ]]; then provide "${nodejs/=/-}" from_conda "$nodejs"; else apt_install nodejs npm; fi
}

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
conda=$(find_conda || true)
