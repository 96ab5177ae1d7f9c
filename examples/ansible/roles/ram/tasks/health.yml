# An upgrade of the package and a reboot affect every cluster of the host, so they set ram_checked to all of them.

- name: Wait until the cluster is healthy
  ansible.builtin.import_tasks: wait.yml
  vars:
    ram_awaited: the cluster is healthy
    ram_probe: for name in {{ ram_checked | default([ram_cluster]) | join(' ') }}; do RAM_CLUSTER=$name ramctrl health || exit; done
