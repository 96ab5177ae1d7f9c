#!/bin/sh
# Runs each spec in the arguments as a throwaway cluster, and fails if one does not work. It contacts no real cluster.
# In a pipeline on Debian or Ubuntu, it first installs PostgreSQL.
set -eu
# The packages of your extensions, such as postgresql-17-cron.
extensions=

install_packages() {
  sudo=$(command -v sudo || true)
  $sudo apt-get -q update
  $sudo apt-get -q install -y jq postgresql-common
  packages=$(for spec in "$@"; do ramctrl validate -o json "$spec" | jq -r '.specs[].needs.packages[]?'; done)
  # The distribution has only one version of PostgreSQL. The script adds the repository with the others.
  apt-get --simulate install $packages $extensions >/dev/null 2>&1 ||
    $sudo /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
  $sudo apt-get -q install -y $packages $extensions
}

[ -z "${CI:-}" ] || install_packages "$@"
dir=$(mktemp -d)
chmod 755 "$dir" # for PostgreSQL's system user
trap '[ ! -d "$dir/dev" ] || ramctrl dev down --dir "$dir/dev"; rmdir "$dir"' EXIT
for spec in "$@"; do
  result=$(ramctrl dev up --dir "$dir/dev" -o json "$spec")
  # dev up applies only the copy that it makes of a spec. A spec that needs no replacements has yet to be applied.
  case $result in
  *'"replaced": []'*) (eval "$(ramctrl dev env --dir "$dir/dev")" && ramctrl apply --auto-approve "$spec") ;;
  esac
  ramctrl dev down --dir "$dir/dev"
done
