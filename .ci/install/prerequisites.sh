#!/bin/bash
# Installs git and PostgreSQL from Debian's packages, unless a supported version (13 to 19) is present. With
# --integration it also installs the tools that make test-integration needs, and with --compare the peers of make
# compare. With --docs it installs only git and the site generator. It prints nothing if nothing is missing.
# Without root privileges, it prints the command to run as root and fails.
#
# ram creates its own data directories, so two temporary files prevent Debian from creating its "main" cluster and from
# starting services during the installation. Neither replaces an administrator's file.
set -euo pipefail

readonly oldest=13 newest=19
# The other executables that tests run, and their packages. An absolute path stands for a package without executables.
declare -A others=([git]=git)
keep_postgres=
skip_postgres=
needs_headers=
if [[ ${1:-} == --integration ]]; then
  others=(
    [pgbouncer]=pgbouncer [haproxy]=haproxy [patroni]=patroni [etcd]=etcd-server [repmgr]=repmgr
    [prometheus]=prometheus [jq]=jq [zstd]=zstd [lz4]=lz4 [ip]=iproute2 [git]=git [gcc]=build-essential
    [gpg]=gnupg [ssh-keygen]=openssh-client [strace]=strace [age]=age [python3]=python3
    [javac]=default-jdk-headless [pgbackrest]=pgbackrest [mkfs.ext4]=e2fsprogs [nft]=nftables
    [prometheus-alertmanager]=prometheus-alertmanager [apt-ftparchive]=apt-utils [fusermount3]=fuse3
    [pgcopydb]=pgcopydb [bindfs]=bindfs [/usr/include/zstd.h]=libzstd-dev
  )
  needs_headers=1
elif [[ ${1:-} == --compare ]]; then
  others=(
    [etcd]=etcd-server [keepalived]=keepalived [curl]=curl [gcc]=build-essential [/usr/include/zstd.h]=libzstd-dev
    [pgbouncer]=pgbouncer [javac]=default-jdk-headless [mkfs.ext4]=e2fsprogs
  )
  keep_postgres=1
elif [[ ${1:-} == --docs ]]; then
  others=([git]=git [mkdocs]=mkdocs [/usr/share/mkdocs/themes/material]=mkdocs-material)
  skip_postgres=1
fi
readonly no_cluster=/etc/postgresql-common/createcluster.d/ram-no-main-cluster.conf
readonly no_start=/usr/sbin/policy-rc.d
readonly mark='written by prerequisites.sh of ram; gone when the installation ends'

made_directory=

say() { echo "prerequisites: $*"; }

fail() {
  echo "prerequisites: $*" >&2
  exit 1
}

# usable PATH: succeeds if PATH is a postgres executable of a supported version.
usable() {
  local version
  [[ -x $1 ]] || return 1
  version=$("$1" --version 2>/dev/null | sed -nE 's/^postgres .* ([0-9]+)[.a-z].*/\1/p') || return 1
  [[ -n $version ]] && ((version >= oldest && version <= newest))
}

have_postgres() {
  local candidate
  for candidate in /usr/lib/postgresql/*/bin/postgres /usr/pgsql-*/bin/postgres "$(type -P postgres || true)"; do
    if usable "$candidate"; then return 0; fi
  done
  return 1
}

lacks_postgres() { [[ -z $skip_postgres ]] && ! have_postgres; }

# add_headers adds the headers of each installed server to others, because tests compile a library for it.
add_headers() {
  local server version header package release
  [[ $needs_headers ]] || return 0
  for server in /usr/lib/postgresql/*/bin/postgres; do
    version=${server#/usr/lib/postgresql/} && version=${version%%/*}
    header=/usr/include/postgresql/$version/server/postgres.h package=postgresql-server-dev-$version
    if [[ -e $header ]] || ! usable "$server"; then continue; fi
    # The headers of a later minor release would upgrade the server too.
    release=$(dpkg-query -W -f '${Version}' "postgresql-$version" 2>/dev/null || true)
    if [[ $(apt-cache madison "$package" 2>/dev/null) == *" $release |"* && $release ]]; then package+="=$release"; fi
    others[$header]=$package
  done
}

# missing_others prints the other executables that are not installed.
missing_others() {
  local program
  for program in "${!others[@]}"; do
    [[ -x /usr/sbin/$program || ($program == /* && -e $program) ]] || type -P "$program" >/dev/null || echo "$program"
  done
}

# missing prints everything that is not installed, on one line.
missing() { { ! lacks_postgres || echo "PostgreSQL ($oldest to $newest)"; missing_others; } | paste -sd, | sed 's/,/, /g'; }

# offered PACKAGE: succeeds if the package is available.
offered() { [[ $(apt-cache policy "$1" 2>/dev/null) =~ Candidate:\ [^\(] ]]; }

# choose_package prints the distribution's default PostgreSQL package, or else the newest available one.
choose_package() {
  local version
  for version in $(apt-cache depends postgresql 2>/dev/null | sed -nE 's/.*Depends: postgresql-([0-9]+)$/\1/p') \
    $(seq "$newest" -1 "$oldest"); do
    if ((version >= oldest && version <= newest)) && offered "postgresql-$version"; then
      echo "postgresql-$version"
      return 0
    fi
  done
  return 1
}

apt_install() {
  local log
  log=$(mktemp)
  if ! DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=300 \
    install --no-install-recommends "$@" >"$log" 2>&1 </dev/null; then
    cat "$log" >&2
    rm -f "$log"
    fail "apt-get could not install $*; see its output above"
  fi
  rm -f "$log"
}

# upgrades_postgres PACKAGE: succeeds if installing the package would replace an installed PostgreSQL or libpq.
upgrades_postgres() {
  [[ $(apt-get -s install --no-install-recommends "$1") =~ Inst\ (postgresql-(client-)?[0-9]+|libpq5)\ \[ ]]
}

hold_debian_back() {
  if [[ ! -d ${no_cluster%/*} ]]; then
    mkdir -p "${no_cluster%/*}"
    made_directory=1
  fi
  printf '# %s\ncreate_main_cluster = false\n' "$mark" >"$no_cluster"
  # Respect an existing policy of the administrator.
  if [[ ! -e $no_start && ! -L $no_start ]]; then
    printf '#!/bin/sh\n# %s\nexit 101\n' "$mark" >"$no_start"
    chmod 0755 "$no_start"
  fi
}

left_behind() { grep -lsF "$mark" "$no_cluster" "$no_start" || true; }

# This also cleans up after a killed run.
let_debian_go() {
  local file
  for file in $(left_behind); do rm -f "$file"; done
  if [[ $made_directory ]]; then rmdir --ignore-fail-on-non-empty "${no_cluster%/*}"; fi
}

install_missing() {
  local program
  say "missing: $(missing); installing from Debian's packages"
  apt-get -q -y -o DPkg::Lock::Timeout=300 update >/dev/null 2>&1 </dev/null ||
    say "apt-get update failed; going on with the lists that are here"
  trap let_debian_go EXIT
  trap 'exit 130' INT
  trap 'exit 143' TERM HUP
  hold_debian_back
  if lacks_postgres; then install_postgres; fi
  add_headers
  for program in $(missing_others); do
    if [[ $keep_postgres ]] && upgrades_postgres "${others[$program]}"; then
      fail "installing ${others[$program]} would upgrade PostgreSQL; upgrade it yourself, then run this again"
    fi
    say "installing ${others[$program]}, without starting a service"
    apt_install "${others[$program]}"
    systemctl disable "$program" >/dev/null 2>&1 || true # it would otherwise start at boot
  done
}

install_postgres() {
  local package
  package=$(choose_package) ||
    fail "no PostgreSQL $oldest to $newest in the package sources; add a source that has one, then run this again"
  apt_install postgresql-common
  # The administrator's createcluster.conf may not include our file.
  if [[ $(pg_conftool /etc/postgresql-common/createcluster.conf show -bs create_main_cluster || true) != off ]]; then
    fail "/etc/postgresql-common/createcluster.conf would create a cluster; add the line" \
      "'create_main_cluster = false' to it, then run this again"
  fi
  say "installing $package, without a cluster of Debian's own"
  apt_install "$package"
  have_postgres || fail "$package is installed but $(echo /usr/lib/postgresql/*/bin)/postgres does not run; run it by hand to see why"
  say "installed $(echo /usr/lib/postgresql/*/bin/postgres)"
}

main() {
  add_headers
  if [[ -z $(missing) ]] && [[ $EUID != 0 || -z $(left_behind) ]]; then return 0; fi
  type -P apt-get >/dev/null ||
    fail "missing: $(missing); install with this system's package manager"
  ((EUID == 0)) ||
    fail "missing: $(missing); run once as root: $(realpath "$0") $*"

  # Serialize concurrent installations; the second finds nothing to do.
  exec 9<"$0"
  flock 9
  let_debian_go
  if [[ -z $(missing) ]]; then return 0; fi
  install_missing
}

main "$@"
