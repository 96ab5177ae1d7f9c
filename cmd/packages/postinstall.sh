#!/bin/sh
# Runs after an installation or upgrade. Running ramds restart with the new binary; PostgreSQL keeps running.
set -e
# Up to version 0.2 the unit had CAP_NET_ADMIN, so a copy of that version's endpoint.conf does not grant it. Such a host
# would lose its virtual address.
for dropin in /etc/systemd/system/ramd@*.service.d/*.conf; do
  if grep -qsx 'CapabilityBoundingSet=CAP_NET_RAW' "$dropin"; then
    printf '[Service]\nCapabilityBoundingSet=CAP_NET_ADMIN\n' >"${dropin%/*}/endpoint-net-admin.conf"
  fi
done
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  systemctl try-restart 'ramd@*.service' || echo "ram: a ramd did not start again: see systemctl status 'ramd@*'" >&2
fi
