---
# Names for the tasks' expressions. These are not settings.

# Without pipelining, a module's arguments, which include keys, would pass through a temporary file.
ansible_pipelining: true # noqa: var-naming[no-role-prefix]

kvstore_docs: "{{ ((role_path | realpath) ~ '/../../../../docs') | realpath }}"
kvstore_run: [sh, "{{ role_path }}/files/run-kvstore.sh", "{{ kvstore_paths.archive }}"]
kvstore_admin: "{{ kvstore_run + [kvstore_paths.folder ~ '/admin.yaml'] }}"
kvstore_inventory: >-
  {{ (groups.kvstore_members + groups.kvstore_gateways | default([]) + groups.kvstore_backups | default([])) | unique }}
kvstore_is_limited: "{{ kvstore_inventory | difference(ansible_play_hosts_all) | length > 0 }}"

# The oldest release that can run beside this one.
kvstore_previous_version: 0.14.0
kvstore_version: "{{ kvstore_release.split('-')[0] }}"
kvstore_is_beyond_previous: "{{ kvstore_version is version(kvstore_previous_version, '>') }}"

kvstore_cluster_settings:
  [kvstore_directory, kvstore_encrypt, kvstore_backup_public_key, kvstore_upgrade_accept, kvstore_rollback_to, kvstore_archive]
kvstore_host_settings: [kvstore_address, kvstore_gateway_options]

kvstore_units:
  member: {name: kvstore, user: kvstore}
  gateway: {name: kvstore-gateway, user: kvstore-gateway}
  backup: {name: kvstore-backup, user: kvstore}
# The files that change during a cluster's life. All others are copied only to an empty folder.
kvstore_credentials: [crl.pem, ca.pem, server.pem, peer.pem, client.pem, token]
kvstore_client_access:
  gateway: [--read=services/, --read=gateway/, --write=gateway/members/]
  backup: [--role=backup]
# A gateway from before the playbook may have other prefixes, so its check reads no key.
kvstore_client_checks:
  gateway: [member, list]
  backup: [get, __kvstore/backup]
# The time limit of files/wait-for-listener.sh, and its exit code if another program has the port.
kvstore_listen_seconds: 80
kvstore_port_conflict: 3
kvstore_policy: [config/, --keep-history=90d, --quota=100MB]
# Whether the folder has, or will have, the key from `kvstore init --encrypt`.
kvstore_has_backup_key: >-
  {{ (kvstore_paths.folder ~ '/backup.pub') is file or ('ca.pem' not in kvstore_local and kvstore_encrypt | bool) }}
kvstore_options:
  gateway: "{{ 'GATEWAY_OPTIONS=' ~ kvstore_gateway_options if kvstore_gateway_options else '' }}"
  backup: >-
    {{ 'BACKUP_OPTIONS=--encrypt-to="%s"' % kvstore_public_key if kvstore_public_key else '' }}

# This host, as files/inspect.sh found it at the start of the run.
kvstore_machine: "{{ kvstore_machines[inventory_hostname] }}"
# Its services, as templates/services.j2 describes them.
kvstore_own_list: "{{ kvstore_services | selectattr('host', '==', inventory_hostname) | list }}"
kvstore_own: "{{ dict(kvstore_own_list | map(attribute='kind') | zip(kvstore_own_list)) }}"
kvstore_members: "{{ kvstore_services | selectattr('kind', '==', 'member') | list }}"
kvstore_selected: "{{ kvstore_services | selectattr('host', 'in', ansible_play_hosts_all) | list }}"
kvstore_unsupported: "{{ kvstore_selected | selectattr('is_unsupported') | map(attribute='host') | list }}"
kvstore_report: "{{ kvstore_status.stdout | from_json }}"

kvstore_way_back: >-
  To return to the earlier release, run this again with -e kvstore_rollback_to=FOLDER, where FOLDER
  is its unpacked archive.
