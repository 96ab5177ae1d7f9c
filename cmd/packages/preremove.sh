#!/bin/sh
# Shuts down ramd and PostgreSQL cleanly before a removal. An upgrade, for which dpkg passes "upgrade" and rpm passes 1,
# stops nothing.
set -e
if [ "$1" != remove ] && [ "$1" != 0 ] || [ ! -d /run/systemd/system ]; then
  exit 0
fi
# On this signal, ramd switches over if its server is the primary, shuts down PostgreSQL and exits.
systemctl kill --kill-who=main --signal=SIGPWR 'ramd@*.service' 2>/dev/null || true
for _ in $(seq 360); do
  if [ -z "$(systemctl list-units --state=active,deactivating --plain --no-legend 'ramd@*.service')" ]; then
    systemctl stop 'ramd@*.service' || true # systemd would otherwise restart failing units forever
    exit 0
  fi
  sleep 1
done
echo "ram: a ramd is still running: see systemctl status 'ramd@*'" >&2
exit 1
