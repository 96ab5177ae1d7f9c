# Restarts each ramd that began before endpoint.conf was installed. PostgreSQL keeps running.

# A majority of the voters must keep running, so the next host waits until this ramd has reached the leader. Bits 12 and 13
# are CAP_NET_ADMIN and CAP_NET_RAW.
- name: Restart ramd if it lacks the capabilities for a virtual address
  ansible.builtin.shell: |
    set -e
    pid=$(systemctl show --property MainPID --value ramd@{{ ram_cluster }})
    mask=0x$(grep ^CapBnd "/proc/$pid/status" | cut -f2)
    [ $((mask >> 12 & 3)) != 3 ] || exit 0
    systemctl restart ramd@{{ ram_cluster }}
    echo restarted
    timeout {{ ram_timeout }} sh -c 'until ramctrl status >/dev/null 2>&1; do sleep 1; done' || { ramd status; exit 1; }
  throttle: 1
  register: ram_capabilities
  changed_when: "'restarted' in ram_capabilities.stdout_lines"
