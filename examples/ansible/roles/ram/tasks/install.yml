# Installs the package that package.yml has made available. Only the first installation needs further packages.

- name: Install the package
  ansible.builtin.apt:
    deb: "{{ omit if ram_apt_url else '/var/cache/ram.deb' }}"
    name: "{{ 'ram=' ~ ram_offered_version if ram_apt_url else omit }}"
    update_cache: "{{ ram_installed_version | length == 0 }}"
