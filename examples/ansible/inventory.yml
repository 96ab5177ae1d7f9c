# The hosts of one cluster. roles/ram/defaults/main.yml describes the variables.
ram:
  hosts:
    10.0.0.11:
    10.0.0.12:
    10.0.0.13:
  vars:
    ram_cluster: orders
    ram_package_dir: "{{ playbook_dir }}/../../bin/packages"
