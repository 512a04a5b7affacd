---
# The folder gets its name only when it is complete.
- name: Create the CA and the members' folders
  run_once: true
  delegate_to: localhost
  vars:
    ansible_become: false
    kvstore_partial: "{{ kvstore_paths.folder }}.playbook-partial"
  block:
    - name: Remove the files of an interrupted attempt
      ansible.builtin.file:
        path: "{{ kvstore_partial }}"
        state: absent

    - name: Run kvstore init
      ansible.builtin.command:
        argv: >-
          {{ kvstore_run + ['', 'init', 'cluster', kvstore_partial] + kvstore_addresses
          + (['--encrypt'] if kvstore_encrypt | bool else []) }}
      vars:
        kvstore_addresses: >-
          {{ kvstore_members | map(attribute='name')
          | zip(kvstore_members | map(attribute='host') | map('extract', hostvars, 'kvstore_new_address')) | map('join', '=') | list }}
      changed_when: true

    # Unlike mv, this fails if the target has files, and never moves the folder into it.
    - name: Give the folder its name
      ansible.builtin.command:
        argv:
          - "{{ ansible_playbook_python }}"
          - -c
          - import os, sys; os.rename(*sys.argv[1:])
          - "{{ kvstore_partial }}"
          - "{{ kvstore_paths.folder }}"
      changed_when: true
  rescue:
    - name: Remove the unused keys
      ansible.builtin.file:
        path: "{{ kvstore_partial }}"
        state: absent

    - name: Stop without a folder
      ansible.builtin.fail:
        msg: >-
          Cannot create {{ kvstore_paths.folder }}, so no machine was changed. Correct this, and run the playbook again:
          {{ ansible_failed_result.stderr_lines | default([]) | last | default(ansible_failed_result.msg) }}
