# Installs a cluster, or upgrades its ramds:
#
#   ansible-playbook -i inventory.yml playbook.yml

# A host that misses a run would keep its old ramd and its old secrets.
- name: Check the hosts
  hosts: ram
  become: true
  gather_facts: false
  environment: &cluster
    RAM_CLUSTER: "{{ ram_cluster }}" # selects the ramd on a host with several
  any_errors_fatal: true
  tasks:
    - name: Check the host
      ansible.builtin.import_role:
        name: ram
        tasks_from: check

# A majority of the voters must keep running, so this play takes one host at a time. It skips hosts without ram.
- name: Upgrade ramd
  hosts: ram
  become: true
  gather_facts: false
  environment: *cluster
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Upgrade the package
      ansible.builtin.import_role:
        name: ram
        tasks_from: upgrade

# A new cluster forms when all voters are running, so this play takes all hosts together.
- name: Install the cluster
  hosts: ram
  become: true
  gather_facts: false
  environment: *cluster
  any_errors_fatal: true
  roles: [ram]
