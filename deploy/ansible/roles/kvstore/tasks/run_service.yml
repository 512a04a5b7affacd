---
# Installs, upgrades and starts kvstore_service, a gateway or the backup service.
- name: Install the release
  ansible.builtin.include_tasks: install_release.yml
  # A member's machine has it by now.
  when: kvstore_service.is_outdated and 'member' not in kvstore_own

# The installer keeps an existing file.
- name: Write the first settings
  ansible.builtin.copy:
    dest: /etc/default/{{ kvstore_unit }}
    content: |
      KVSTORE_CONFIG=/etc/{{ kvstore_unit }}/client.yaml
      {{ kvstore_line }}
    mode: "0600"
    force: false
  when: kvstore_line | length > 0 and not kvstore_service.is_set_up

- name: Set up the unit
  ansible.builtin.import_tasks: set_up_service.yml

- name: Add the options to settings that have none
  ansible.builtin.lineinfile:
    path: /etc/default/{{ kvstore_unit }}
    line: "{{ kvstore_line }}"
  # The file may have credentials for S3.
  diff: false
  when: kvstore_line | length > 0 and not kvstore_machine[kvstore_service.kind].options

# Without the cluster, a gateway is still ready, and the backup service still reports an earlier backup.
- name: Try the machine's own client settings
  ansible.builtin.command:
    argv: "{{ ['/opt/kvstore/bin/kvstore'] + kvstore_client_checks[kvstore_service.kind] }}"
  environment:
    KVSTORE_CONFIG: /etc/{{ kvstore_unit }}/client.yaml
  register: kvstore_access
  changed_when: false
  failed_when: false

- name: Require access to the cluster
  ansible.builtin.fail:
    msg: >-
      {{ kvstore_unit }} on {{ inventory_hostname }} cannot use the cluster, so it was not started or restarted:
      {{ kvstore_access.stderr }}
      Check the network, and compare /etc/{{ kvstore_unit }}/client.yaml there with
      {{ kvstore_paths.folder }}/{{ kvstore_service.folder }}/client.yaml. To copy it, see
      {{ kvstore_docs }}/operations/machines.md#update-a-machines-files. For the permissions of backups, see
      {{ kvstore_docs }}/operations/users.md#backups-and-monitoring. Then run this again.
  when: kvstore_access.rc != 0

- name: Start or restart {{ kvstore_unit }}
  ansible.builtin.systemd_service:
    name: "{{ kvstore_unit }}"
    enabled: true
    state: "{{ 'restarted' if kvstore_restarts else 'started' }}"
  when: kvstore_restarts or not (kvstore_service.is_running and kvstore_service.is_enabled)
