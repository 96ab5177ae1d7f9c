#!/bin/bash
# Usage: apt-repository.sh DIRECTORY
#
# Writes a signed apt repository with the deb packages of DIRECTORY to DIRECTORY/apt, which any web server can serve.
# Its suite is "stable", its component "main", and ram.asc is the public key.
#
# APT_KEY is a file with the secret OpenPGP key, or the name of a key in gpg's keyring. By default it is a file in the
# user's configuration directory, which the first run generates. See https://wiki.debian.org/DebianRepository/Format.
set -euo pipefail

say() { echo "apt repository: $*"; }

fail() {
  say "$*" >&2
  exit 1
}

# The packages are useful without the repository, so only a user who has named a key needs its tools.
check_tools() {
  if type -P apt-ftparchive >/dev/null && type -P gpg >/dev/null; then return; fi
  [[ -z ${APT_KEY:-} ]] || fail "apt-ftparchive or gpg is missing; install Debian's packages apt-utils and gnupg"
  say "not built, because apt-ftparchive or gpg is missing; Debian has them in apt-utils and gnupg"
  exit 0
}

clean_up() {
  [[ ! -d $work/gnupg ]] || gpgconf --homedir "$work/gnupg" --kill all
  rm -rf "$work"
}

# generate_key FILE writes a new secret key. It does not expire, because hosts would then stop receiving updates.
generate_key() {
  gpg --homedir "$work/gnupg" --quiet --batch --passphrase '' --quick-generate-key 'ram packages' ed25519 sign never
  (umask 077 && gpg --homedir "$work/gnupg" --armor --export-secret-keys >"$work/key")
  mkdir -p "${1%/*}"
  mv "$work/key" "$1"
  say "generated the signing key $1, without a passphrase"
  say "keep that file, because hosts accept only updates that it has signed; to use your own key, set APT_KEY"
}

# select_key sets gpg to the command that has the key, and fingerprint to the key's.
select_key() {
  local key=${APT_KEY:-${XDG_CONFIG_HOME:-$HOME/.config}/ram/apt-key.asc} names=()
  mkdir -m 700 "$work/gnupg"
  [[ ${APT_KEY:-} || -e $key ]] || generate_key "$key"
  if [[ -f $key ]]; then
    gpg=(gpg --quiet --homedir "$work/gnupg")
    "${gpg[@]}" --batch --import "$key" || fail "$key is not an OpenPGP key; set APT_KEY to another file"
  else
    gpg=(gpg --quiet)
    names=("$key")
  fi
  # The first fingerprint is that of the primary key.
  fingerprint=$("${gpg[@]}" --with-colons --list-secret-keys "${names[@]}" | awk -F: '$1 == "fpr" && !n++ { print $10 }') || true
  [[ $fingerprint ]] || fail "$key is not a secret key; set APT_KEY to a file with one, or to a key of gpg --list-secret-keys"
}

# write_indexes lists the packages of the current directory's pool in dists/stable.
write_indexes() {
  local architectures architecture index
  architectures=$(for package in pool/*.deb; do dpkg-deb --field "$package" Architecture; done | sort -u | paste -sd' ')
  for architecture in $architectures; do
    index=dists/stable/main/binary-$architecture/Packages
    mkdir -p "${index%/*}"
    apt-ftparchive --arch "$architecture" packages pool >"$index"
    gzip -9nk "$index"
  done
  local field=APT::FTPArchive::Release
  # The file is written elsewhere first, because it would otherwise list itself.
  apt-ftparchive -o "$field::Origin=ram" -o "$field::Label=ram" -o "$field::Suite=stable" -o "$field::Codename=stable" \
    -o "$field::Components=main" -o "$field::Architectures=$architectures" release dists/stable >"$work/Release"
  mv "$work/Release" dists/stable/
}

main() {
  (($# == 1)) || fail 'usage: apt-repository.sh DIRECTORY'
  local packages=("$1"/*.deb) repository=$work/apt
  [[ -e ${packages[0]} ]] || fail "$1 has no deb package; run make packages"
  check_tools
  select_key
  umask 022 # a web server runs as another user
  mkdir -p "$repository/pool"
  install -m 644 "${packages[@]}" "$repository/pool/"
  (cd "$repository"; write_indexes)
  "${gpg[@]}" --local-user "$fingerprint" --digest-algo SHA512 --clearsign \
    --output "$repository/dists/stable/InRelease" "$repository/dists/stable/Release"
  "${gpg[@]}" --armor --export "$fingerprint" >"$repository/ram.asc"
  rm -rf "$1/apt"
  mv "$repository" "$1/apt"
  say "built $1/apt, signed with the key $fingerprint"
}

work=$(mktemp -d)
trap clean_up EXIT
main "$@"
