---
- name: List the items that the upgrade or rollback affects
  ansible.builtin.command:
    argv: "{{ kvstore_admin + ['upgrade', 'status'] + kvstore_steps + kvstore_accepted | map('regex_replace', '^', '--accept=') | list }}"
  vars:
    kvstore_moving: "{{ kvstore_selected | selectattr('gets_new_rules') | list }}"
    kvstore_is_returning: >-
      {{ not kvstore_is_beyond_previous and kvstore_selected | selectattr('kind', '==', 'member') | selectattr('is_outdated') | list | length > 0 }}
    kvstore_steps: >-
      {{ ['--before=rollback'] if kvstore_is_returning else kvstore_moving | map(attribute='kind') | unique
      | map('extract', {'member': '--before=members', 'gateway': '--before=gateways'}) | list }}
    kvstore_accepted: >-
      {{ (kvstore_upgrade_accept.split(',') if kvstore_upgrade_accept is string else kvstore_upgrade_accept or [])
      | map('trim') | select | list }}
  register: kvstore_items
  when: kvstore_steps | length > 0
  changed_when: false
  failed_when: false
  check_mode: false

- name: Require each item to be fixed or accepted
  ansible.builtin.fail:
    msg: |-
      {{ kvstore_items.stdout or kvstore_items.stderr }}
      No release was changed. Fix the items, and run this again. To accept items as they are, add -e kvstore_upgrade_accept=ID,ID.
      See {{ kvstore_docs }}/operations/ansible.md#items-that-an-upgrade-affects.
  when: kvstore_items is not skipped and kvstore_items.rc != 0
