# shellcheck shell=bash
# Sourced by the scripts that take packages from another Debian release than the installed one.

# find_mirror prints the URL of the configured Debian mirror, or nothing if there is none.
find_mirror() {
  local query=(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian')
  # apt reports a source's origin only after it has read the package lists.
  [[ $("${query[@]}") ]] || apt-get -q update >/dev/null || true
  "${query[@]}" | sort -u | head -n1
}

# private_apt DIRECTORY ARGUMENT...: runs apt-get as if no package were installed. It reads the files sources.list and, if
# it exists, preferences in that directory, and does not change the system's apt.
private_apt() {
  local dir=$1 options
  shift
  mkdir -p "$dir"/{lists,archives}/partial
  : >"$dir/status"
  options=(
    -o Dir::State="$dir" -o Dir::State::status="$dir/status" -o Dir::Cache="$dir"
    -o Dir::Etc::sourcelist="$dir/sources.list" -o Dir::Etc::sourceparts=/dev/null
    -o Dir::Etc::preferences="$dir/preferences" -o Dir::Etc::preferencesparts=/dev/null
    -o Acquire::Check-Valid-Until=false -o Acquire::Languages=none
    -o Acquire::IndexTargets::deb::DEP-11::DefaultEnabled=false
    -o APT::Install-Recommends=false -o APT::Sandbox::User=root
  )
  apt-get -q -y "${options[@]}" "$@"
}

# download_packages DIRECTORY PACKAGE...: downloads packages and all their dependencies to DIRECTORY/archives, with
# private_apt.
download_packages() { private_apt "$1" update && private_apt "$1" install --download-only "${@:2}"; }

# relink PATCHELF ROOT PROGRAM OUTPUT: writes a copy of a program that uses the libraries which are unpacked in ROOT.
# PATCHELF is the directory of that unpacked package. With a wrapper script instead, /proc/PID/exe would be the dynamic
# loader.
relink() {
  local patchelf=$1/usr/bin/patchelf libc loader
  libc=$(find "$2" -name libc.so.6)
  loader=$("$patchelf" --print-interpreter "$3")
  # Unlike the default RUNPATH, an RPATH also applies to the dependencies of the libraries.
  "$patchelf" --set-interpreter "${libc%/*}/${loader##*/}" --force-rpath --set-rpath "${libc%/*}" --output "$4" "$3"
}
