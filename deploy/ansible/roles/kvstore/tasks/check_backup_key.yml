---
- name: Check the public key for backups
  run_once: true
  vars:
    ansible_become: false
    kvstore_key_advice: >-
      Nothing was changed. Set kvstore_backup_public_key to an age or SSH public key, such as the one that
      'age-keygen -o backup.key' prints. See {{ kvstore_docs }}/operations/backups.md#encryption.
  block:
    - name: Require a public key with encryption at rest
      ansible.builtin.fail:
        msg: The members are encrypted at rest, but their backups would be plaintext. {{ kvstore_key_advice }}
      when:
        - kvstore_encrypt | bool or kvstore_has_keys
        - not kvstore_public_key
        - not kvstore_has_backup_key

    # The command checks its options in order, and then stops because --to is missing.
    - name: Parse the key
      ansible.builtin.command:
        argv: "{{ kvstore_run + ['', 'backup', '--encrypt-to=' ~ kvstore_public_key] }}"
      register: kvstore_key_check
      when: kvstore_public_key is match('age1|ssh-')
      changed_when: false
      failed_when: false
      check_mode: false
      delegate_to: localhost

    - name: Require a valid public key
      ansible.builtin.fail:
        msg: kvstore_backup_public_key is not a valid public key. {{ kvstore_key_advice }}
      when:
        - kvstore_public_key | length > 0
        - kvstore_key_check is skipped or '--encrypt-to' in kvstore_key_check.stderr

# The run adds the key only to a service without options, and only after the release is installed.
- name: Require a key for each backup service of encrypted members
  ansible.builtin.fail:
    msg: >-
      The members are encrypted at rest, and kvstore-backup on {{ inventory_hostname }} has no key, so its backups
      would fail. Nothing was changed. In /etc/default/kvstore-backup there, add
      --encrypt-to="{{ kvstore_public_key or 'PUBLIC_KEY' }}" to BACKUP_OPTIONS, and run this again.
      See {{ kvstore_docs }}/operations/backups.md#under-systemd.
  vars:
    kvstore_gets_key: >-
      {{ 'backup' in kvstore_own and kvstore_public_key | length > 0 and not kvstore_machine.backup.options
      and kvstore_machine.installed == kvstore_release }}
  when:
    - kvstore_has_keys
    - kvstore_machine.backup.is_enabled or kvstore_machine.backup.running | length > 0
    - not kvstore_machine.is_backup_encryption_chosen
    - not kvstore_gets_key
