# shellcheck shell=bash
# Sourced by the scripts that install test dependencies in the user's cache directory. The argument names a subdirectory
# of the cache, which is locked until the script exits. $conda is the path of a conda client, or empty.

readonly area=$1
readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/ram-test/$area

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

from_conda() { "$conda" create --yes --override-channels --channel conda-forge --prefix "$@"; }

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
conda=$(find_conda || true)
