# Three members with authentication and hourly backups, but without TLS. Requires a Secret `kvstore-root` that holds
# root's password.
auth:
  rbac:
    create: true
    existingSecret: kvstore-root
disasterRecovery:
  enabled: true
