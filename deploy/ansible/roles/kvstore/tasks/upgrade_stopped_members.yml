---
# These members must not start their present release. update_members.yml starts them on the new one.
- name: Install and check the release
  when: inventory_hostname in kvstore_unsupported
  block:
    - name: Install the release
      ansible.builtin.import_tasks: install_release.yml

    - name: Run the dry run
      ansible.builtin.command: /opt/kvstore/dry-run.sh
      register: kvstore_dry_run
      changed_when: false
      failed_when: false

    - name: Require valid settings on every stopped member
      ansible.builtin.fail:
        msg: >-
          The dry run of {{ kvstore_release }} failed, so no member was started: {{ kvstore_dry_run.stderr }}
          Correct that, and run this again.
      when: kvstore_dry_run.rc != 0

- name: Inspect the machines again
  ansible.builtin.import_tasks: inspect_machines.yml

- name: Compare the folder with them again
  ansible.builtin.import_tasks: read_folder.yml
