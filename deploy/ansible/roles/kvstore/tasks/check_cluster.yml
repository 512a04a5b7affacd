---
# If the cluster does not respond, the cure may be to renew its certificates or to start its
# members. update_members.yml does both, and then repeats these checks.
- name: Ask the cluster for its members
  ansible.builtin.command:
    argv: "{{ kvstore_admin + ['upgrade', 'status', '-w', 'json'] }}"
  register: kvstore_status
  changed_when: false
  failed_when: false
  check_mode: false
  delegate_to: localhost
  vars:
    ansible_become: false
  run_once: true

- name: Show why the cluster does not respond
  ansible.builtin.debug:
    msg: The cluster cannot be checked yet. {{ kvstore_status.stderr }}
  when: kvstore_status.rc != 0
  run_once: true

- name: Check that the releases can run together
  ansible.builtin.import_tasks: check_releases.yml

- name: Check the running cluster
  when: kvstore_status.rc == 0
  run_once: true
  delegate_to: localhost
  vars:
    ansible_become: false
  block:
    - name: Require the cluster's members in the inventory
      ansible.builtin.fail:
        msg: >-
          The cluster's members are {{ kvstore_actual | join(', ') }}, but the inventory lists
          {{ groups.kvstore_members | join(', ') }}, so the run has stopped. The playbook changes no membership.
          Correct the inventory, or see {{ kvstore_docs }}/operations/membership.md#changing-the-members.
      vars:
        kvstore_actual: "{{ kvstore_report.members | map(attribute='name') | map('default', '(not started)', true) | list }}"
        kvstore_listed: "{{ kvstore_selected | selectattr('kind', '==', 'member') | map(attribute='name') | list }}"
      when: >-
        kvstore_actual | length > groups.kvstore_members | length
        or kvstore_actual | intersect(kvstore_listed) | length < kvstore_listed | length

    # A release from a clone has no version in its name, so check_folder.yml cannot tell.
    - name: Require a request for an older version
      ansible.builtin.fail:
        msg: >-
          This archive has {{ kvstore_version }}, but a member runs the newer {{ kvstore_newer[0] }}, so the run has
          stopped. Use a newer archive. To roll back, add -e kvstore_rollback_to={{ kvstore_paths.target }}.
      vars:
        kvstore_newer: "{{ kvstore_report.members | map(attribute='version') | select | select('version', kvstore_version, '>') | list }}"
      when: not kvstore_rollback_to and kvstore_newer | length > 0

    - name: Ask which releases can run in the cluster
      ansible.builtin.command:
        argv: "{{ kvstore_admin + ['upgrade', 'status'] }}"
      register: kvstore_progress
      when: kvstore_rollback_to | length > 0
      changed_when: false
      check_mode: false

    - name: Require an older release that can run in the cluster
      ansible.builtin.fail:
        msg: >-
          This cluster, with state format {{ kvstore_report.state_format }}, needs
          {{ kvstore_oldest[0] | default('a newer archive than this playbook has') }} or later, so it cannot roll back
          to {{ kvstore_version }}. To restore a backup instead, see {{ kvstore_docs }}/operations/upgrades.md#rolling-back.
      vars:
        kvstore_oldest: "{{ kvstore_progress.stdout | regex_findall('run together: ([0-9.]+) and later') }}"
      when:
        - kvstore_rollback_to | length > 0
        - not kvstore_oldest or kvstore_version is version(kvstore_oldest[0], '<')

    - name: Check the tokens
      ansible.builtin.import_tasks: check_tokens.yml

    - name: Check what the upgrade affects
      ansible.builtin.import_tasks: check_upgrade.yml
