- name: Wait until the cluster is healthy
  ansible.builtin.command: ramctrl health
  register: ram_health
  until: ram_health.rc == 0
  retries: "{{ ram_timeout | int // 2 }}"
  delay: 2
  changed_when: false
