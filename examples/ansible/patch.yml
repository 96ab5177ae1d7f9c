# Updates the Debian packages of the hosts and reboots them, one at a time and the primary's last:
#
#   ansible-playbook -i inventory.yml patch.yml

- name: Order the hosts
  hosts: ram
  become: true
  gather_facts: false
  environment: &cluster
    RAM_CLUSTER: "{{ ram_cluster }}" # selects the ramd on a host with several
  serial: 1 # keeps the order of the inventory, because a group lists its hosts in the order of their results
  any_errors_fatal: true
  tasks:
    - name: Find the host's role
      ansible.builtin.import_role:
        name: ram
        tasks_from: role

    - name: Group the hosts by it
      ansible.builtin.group_by:
        key: "{{ 'ram_primary' if ram_is_primary else 'ram_others' }}"
      changed_when: false

# A standby may run a newer minor release of PostgreSQL than its primary, but not an older one.
- name: Patch the hosts
  hosts: ram_others:ram_primary
  become: true
  gather_facts: false
  environment: *cluster
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Patch the host
      ansible.builtin.import_role:
        name: ram
        tasks_from: patch
