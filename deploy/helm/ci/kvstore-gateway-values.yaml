# The values of kvstore-secure, and two gateways. Also requires a Secret `kvstore-gateway` that holds their password.
gateway:
  enabled: true
  existingSecret: kvstore-gateway
auth:
  rbac:
    create: true
    existingSecret: kvstore-root
  client:
    secureTransport: true
  peer:
    secureTransport: true
    enableAuthentication: true
certManager:
  enabled: true
  issuerRef:
    name: kvstore-ca
metrics:
  serviceMonitor:
    enabled: true
disasterRecovery:
  enabled: true
