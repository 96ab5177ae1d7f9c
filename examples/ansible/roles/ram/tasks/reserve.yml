- name: Wait until the host can go down
  ansible.builtin.command: >-
    ramctrl nodes reserve --wait {{ ram_timeout }}s {{ '--accept-downtime' if ram_accept_downtime | bool else '' }}
  changed_when: true
