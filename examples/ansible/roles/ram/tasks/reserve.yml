- name: Wait until the host can go down
  ansible.builtin.command: >-
    env RAM_CLUSTER={{ item }}
    ramctrl nodes reserve --wait {{ ram_timeout }}s {{ '--accept-downtime' if ram_accept_downtime | bool else '' }}
  loop: "{{ ram_host_clusters }}"
  changed_when: true
