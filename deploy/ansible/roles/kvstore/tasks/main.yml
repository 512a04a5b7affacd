---
# Nothing changes until every check has passed. site.yml then does the restarts.
- name: Read the settings
  ansible.builtin.import_tasks: read_settings.yml

- name: Inspect the machines
  ansible.builtin.import_tasks: inspect_machines.yml

- name: Read the cluster's folder
  ansible.builtin.import_tasks: read_folder.yml

- name: Compare the folder with the machines
  ansible.builtin.import_tasks: check_folder.yml

- name: Check the encryption of backups
  ansible.builtin.import_tasks: check_backup_key.yml

- name: Compare the inventory with the cluster
  ansible.builtin.include_tasks: check_cluster.yml
  when: not kvstore_is_creating

- name: Show the plan
  ansible.builtin.debug:
    msg: "{{ lookup('template', 'settings.j2').splitlines() | select | list + (kvstore_plan or ['Nothing needs to change.']) }}"
  vars:
    # A template without output yields None.
    kvstore_plan: "{{ (lookup('template', 'plan.j2') or '').splitlines() | select | list }}"
  register: kvstore_shown_plan
  changed_when: ansible_check_mode and kvstore_plan | length > 0
  run_once: true

- name: Stop here under --check
  ansible.builtin.meta: end_play
  when: ansible_check_mode

- name: Upgrade the stopped members whose release is unsupported
  ansible.builtin.include_tasks: upgrade_stopped_members.yml
  when: kvstore_unsupported | length > 0

- name: Create the cluster
  ansible.builtin.include_tasks: create_cluster.yml
  when: kvstore_is_creating

- name: Update the members
  ansible.builtin.include_tasks: update_members.yml
  when: not kvstore_is_creating

- name: Prevent an empty cluster
  ansible.builtin.import_tasks: guard.yml

- name: Set the policy of a new cluster
  ansible.builtin.include_tasks: set_policy.yml
  when: "'playbook-creating' in kvstore_local"

- name: Create the clients' credentials
  ansible.builtin.include_tasks: create_clients.yml
  when: kvstore_missing_clients | length > 0

- name: Update the clients' files
  ansible.builtin.include_tasks: send_files.yml
  loop: "{{ kvstore_own_list | rejectattr('kind', '==', 'member') | selectattr('updates') | list }}"
  loop_control:
    loop_var: kvstore_service
    label: "{{ kvstore_service.kind }}"

- name: Prepare the restarts
  ansible.builtin.import_tasks: prepare_restarts.yml
