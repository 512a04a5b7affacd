---
- name: Require members in the inventory
  ansible.builtin.fail:
    msg: The inventory has no group kvstore_members. See {{ kvstore_docs }}/operations/ansible.md.
  when: not groups.kvstore_members | default([])
  run_once: true

# Ansible ignores a misspelled variable, and would create a cluster without encryption, for example.
# In an unquoted list of options, it takes the second option for a variable.
- name: Require known settings
  ansible.builtin.fail:
    msg: >-
      Unknown setting {{ kvstore_unknown | join(', ') }}, so nothing was changed. The settings are
      {{ kvstore_known | join(', ') }}. Quote a value that has spaces. See {{ kvstore_docs }}/operations/ansible.md#the-inventory.
  vars:
    kvstore_known: "{{ kvstore_cluster_settings + kvstore_host_settings }}"
    kvstore_unknown: >-
      {{ kvstore_inventory | map('extract', hostvars) | map('list') | flatten
      | select('match', 'kvstore_|--') | difference(kvstore_known) | sort }}
  when: kvstore_unknown | length > 0
  run_once: true

# Neither default() nor hostvars can tell a setting that is absent from one that cannot be evaluated.
- name: Evaluate each machine's settings
  ansible.builtin.set_fact:
    kvstore_values: "{{ dict(kvstore_names | zip(query('vars', *kvstore_names))) }}"
  vars:
    kvstore_unused: "{{ [] if 'kvstore_members' in group_names else ['kvstore_address'] }}"
    kvstore_names: >-
      {{ query('varnames', '^kvstore_') | intersect(kvstore_cluster_settings + kvstore_host_settings) | difference(kvstore_unused) }}
  register: kvstore_evaluation
  ignore_errors: true

- name: Require settings that can be evaluated
  ansible.builtin.fail:
    msg: >-
      A setting of {{ inventory_hostname }} cannot be evaluated, so nothing was changed:
      {{ kvstore_evaluation.msg.splitlines()[0] | regex_replace("^.*'kvstore_values': ", '') }}.
      The playbook gathers no facts, so give kvstore_address and the other settings their values in the inventory.
  when: kvstore_evaluation is failed

# The filter bool takes any unknown word for false.
- name: Require true or false for kvstore_encrypt
  ansible.builtin.fail:
    msg: kvstore_encrypt must be true or false, not '{{ kvstore_encrypt }}', so nothing was changed.
  when: kvstore_encrypt | string | lower not in ['true', 'yes', 'on', '1', 'false', 'no', 'off', '0']

- name: Require paths and addresses that are not empty
  ansible.builtin.fail:
    msg: "{{ kvstore_empty | join(' and ') }} must not be empty, so nothing was changed. Give it a value, or remove it to use the default."
  vars:
    kvstore_empty: >-
      {{ kvstore_values | dict2items | rejectattr('value') | map(attribute='key')
      | intersect(['kvstore_directory', 'kvstore_archive', 'kvstore_address']) }}
  when: kvstore_empty | length > 0

# The tasks read these from whichever machine comes first.
- name: Require the same cluster settings on every machine
  ansible.builtin.fail:
    msg: >-
      {{ item }} applies to the whole cluster, but differs between the machines, so nothing was changed.
      Set it only under [all:vars].
  loop: "{{ kvstore_cluster_settings }}"
  when: kvstore_inventory | map('extract', hostvars) | map(attribute=item, default='') | map('string') | unique(case_sensitive=true) | length > 1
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

- name: Read the release's name and the machine's own settings
  ansible.builtin.set_fact:
    kvstore_release: "{{ lookup('file', kvstore_paths.target ~ '/RELEASE') }}"
    kvstore_new_address: >-
      {{ kvstore_values.kvstore_address if 'kvstore_address' in kvstore_values
      else ansible_host if 'ansible_host' in hostvars[inventory_hostname] | list else inventory_hostname }}
    kvstore_wanted_options: "{{ kvstore_options }}"
