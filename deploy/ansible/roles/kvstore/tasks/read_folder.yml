---
- name: List the files in the cluster's folder
  ansible.builtin.find:
    paths: "{{ kvstore_paths.folder }}"
    patterns: "{{ kvstore_credentials + ['client.yaml', 'kvstore.yaml', 'encryption.key', 'playbook-*'] }}"
    recurse: true
    depth: 3
    get_checksum: true
  register: kvstore_listing
  when: kvstore_paths.folder is directory
  delegate_to: localhost
  vars:
    ansible_become: false
  run_once: true

- name: Inspect their contents
  ansible.builtin.command:
    argv: ["{{ ansible_playbook_python }}", "{{ role_path }}/files/inspect_folder.py", "{{ kvstore_paths.folder }}"]
  register: kvstore_folder_inspection
  when: kvstore_paths.folder is directory
  changed_when: false
  check_mode: false
  delegate_to: localhost
  vars:
    ansible_become: false
  run_once: true

- name: Read their digests and history
  ansible.builtin.set_fact:
    kvstore_contents: >-
      {{ {'unusable': {}, 'addresses': {}} if kvstore_folder_inspection is skipped else kvstore_folder_inspection.stdout | from_json }}
    kvstore_local: >-
      {{ dict(kvstore_files | map(attribute='path') | map('relpath', kvstore_paths.folder)
      | zip(kvstore_files | map(attribute='checksum'))) }}
    kvstore_history: "{{ lookup('file', kvstore_path) | from_json if kvstore_path is file else {} }}"
  vars:
    kvstore_files: "{{ kvstore_listing.files | default([]) }}"
    kvstore_path: "{{ kvstore_paths.folder }}/playbook-history.json"
  run_once: true

- name: Compare them with each service's files
  ansible.builtin.set_fact:
    kvstore_services: "{{ lookup('template', 'services.j2') | from_yaml or [] }}"
    kvstore_local_members: "{{ kvstore_local | select('match', '[^/]+/kvstore.yaml$') | map('dirname') | sort }}"
    kvstore_has_keys: >-
      {{ kvstore_local | select('search', '/encryption.key$') | list | length > 0
      or kvstore_machines.values() | selectattr('is_encrypted') | list | length > 0 }}
  run_once: true

# The machines get a file's bytes: unlike Ansible's copy module, send_files.yml decrypts nothing.
- name: Require files that the machines can use
  ansible.builtin.fail:
    msg: >-
      The run has stopped before it copied these files of {{ kvstore_paths.folder }}, which cannot be used:
      {{ kvstore_rejected | join('; ') }}. Decrypt them, or restore them from your copy, and run this again.
      See {{ kvstore_docs }}/operations/ansible.md#keep-the-folder-private.
  vars:
    kvstore_rejected: "{{ (lookup('template', 'unusable.j2') or '').splitlines() | select | list }}"
  when: kvstore_rejected | length > 0
  run_once: true
