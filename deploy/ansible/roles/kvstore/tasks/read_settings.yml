---
- name: Require members in the inventory
  ansible.builtin.fail:
    msg: The inventory has no group kvstore_members. See {{ kvstore_docs }}/operations/ansible.md.
  when: not groups.kvstore_members | default([])
  run_once: true

# Ansible ignores a misspelled variable, and would create a cluster without encryption, for example.
- name: Require known settings
  ansible.builtin.fail:
    msg: >-
      Unknown setting {{ kvstore_unknown | join(', ') }}, so nothing was changed. The settings are
      {{ kvstore_known | join(', ') }}. See {{ kvstore_docs }}/operations/ansible.md#the-inventory.
  vars:
    kvstore_known: "{{ kvstore_cluster_settings + kvstore_host_settings }}"
    kvstore_unknown: >-
      {{ kvstore_inventory | map('extract', hostvars) | map('list') | flatten
      | select('match', 'kvstore_') | difference(kvstore_known) | sort }}
  when: kvstore_unknown | length > 0
  run_once: true

# The tasks read these from whichever machine comes first.
- name: Require the same cluster settings on every machine
  ansible.builtin.fail:
    msg: >-
      {{ item }} applies to the whole cluster, but differs between the machines, so nothing was changed.
      Set it only under [all:vars].
  loop: "{{ kvstore_cluster_settings }}"
  when: kvstore_inventory | map('extract', hostvars) | map(attribute=item, default='') | unique(case_sensitive=true) | length > 1
  run_once: true

- name: Resolve the paths
  ansible.builtin.set_fact:
    kvstore_paths:
      folder: "{{ kvstore_directory | expanduser | realpath }}"
      archive: "{{ kvstore_archive | expanduser | realpath }}"
      # The archive that the machines get.
      target: "{{ (kvstore_rollback_to or kvstore_archive) | expanduser | realpath }}"
    # Without its comment, an SSH key has no characters that need quoting.
    kvstore_public_key: "{{ kvstore_backup_public_key.split()[:2] | join(' ') }}"
  run_once: true

- name: Require a folder outside the inventory
  ansible.builtin.fail:
    msg: >-
      The cluster's folder {{ kvstore_paths.folder }} is inside the inventory directory {{ item }}, so nothing was changed.
      Ansible reads every file there, and would use the tokens as host names. Set kvstore_directory to a path
      outside it, and move the folder there if it exists.
  loop: "{{ ansible_inventory_sources | select('directory') | map('realpath') | list }}"
  when: (kvstore_paths.folder ~ '/').startswith(item ~ '/')
  run_once: true

- name: Require an unpacked archive
  ansible.builtin.fail:
    msg: >-
      {{ kvstore_missing[0] | dirname }} is not a completely unpacked archive. Unpack one with tar -xf,
      and run the playbook inside it, or name its folder with -e kvstore_archive=FOLDER.
  vars:
    kvstore_missing: "{{ [kvstore_paths.archive ~ '/install.sh', kvstore_paths.target ~ '/install.sh'] | reject('file') | list }}"
  when: kvstore_missing | length > 0
  run_once: true

- name: Read the release's name
  ansible.builtin.set_fact:
    kvstore_release: "{{ lookup('file', kvstore_paths.target ~ '/RELEASE') }}"
    kvstore_wanted_options: "{{ kvstore_options }}"
