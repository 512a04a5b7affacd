# Declines authentication, unless later values choose it.
auth:
  rbac:
    create: false
