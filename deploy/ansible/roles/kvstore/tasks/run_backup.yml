---
- name: Run the backup service
  ansible.builtin.import_tasks: run_service.yml
  vars:
    kvstore_service: "{{ kvstore_own.backup }}"
    kvstore_unit: kvstore-backup
    kvstore_line: "{{ kvstore_wanted_options.backup }}"
    kvstore_gains_key: >-
      {{ kvstore_line | length > 0 and not kvstore_machine.backup.is_encrypting
      and kvstore_machine.backup.options in ['', kvstore_line | hash('sha1')] }}
    kvstore_restarts: "{{ kvstore_service.needs_restart or kvstore_gains_key }}"

# A start succeeds even if the program then exits. After a restart, it reports its newest earlier backup.
- name: Wait for the backup service
  block:
    - name: Wait until it listens for metrics
      ansible.builtin.command:
        argv: [sh, -s, kvstore-backup, --listen-metrics-urls, "{{ kvstore_listen_seconds }}"]
        stdin: "{{ lookup('file', 'wait-for-listener.sh') }}"
      register: kvstore_backup_urls
      changed_when: false

    # The machine's own options or unit may omit it.
    - name: Find its public key
      ansible.builtin.command:
        argv: [sh, -s, kvstore-backup, --encrypt-to]
        stdin: "{{ lookup('file', 'read-option.sh') }}"
      register: kvstore_backup_recipient
      when: kvstore_public_key | length > 0
      changed_when: false

    - name: Wait until a backup is verified
      ansible.builtin.uri:
        url: "{{ kvstore_backup_urls.stdout }}/metrics"
        use_proxy: false
        return_content: true
      register: kvstore_metrics
      # An edited unit may serve no metrics.
      when: kvstore_backup_urls.stdout | length > 0
      until: kvstore_metrics.content | default('') is search('(?m)^kvstore_backup_last_success_timestamp_seconds [1-9]')
      retries: 60
      delay: 2
  rescue:
    - name: Stop at a backup service that does not work
      ansible.builtin.fail:
        msg: >-
          The cluster runs, but the backup service on {{ inventory_hostname }} has stopped, or has no verified backup.
          {% if kvstore_backup_urls.rc | default(0) == kvstore_port_conflict %}
          {{ kvstore_backup_urls.stderr }} Move that program, or add --listen-metrics-urls=http://127.0.0.1:9380 to BACKUP_OPTIONS in
          /etc/default/kvstore-backup there. Then run this again.
          {% else %}
          'journalctl -u kvstore-backup' there shows why. Correct that, and run this again. See {{ kvstore_docs }}/runbooks/backups.md.
          {% endif %}
