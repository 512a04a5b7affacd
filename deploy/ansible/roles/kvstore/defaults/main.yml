---
# The settings. docs/operations/ansible.md describes them.
kvstore_directory: "{{ hostvars[groups.kvstore_members[0]].inventory_dir }}/prod"
kvstore_encrypt: false
kvstore_backup_public_key: ""
kvstore_gateway_options: ""
kvstore_upgrade_accept: []
kvstore_rollback_to: ""
# This role is in ARCHIVE/RELEASE/share/doc/kvstore/deploy/ansible/roles.
kvstore_archive: "{{ ((role_path | realpath) ~ '/..' * 8) | realpath }}"
