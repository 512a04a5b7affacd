# Values that share a name with Bitnami's etcd chart have the same meaning. README.md lists the differences.

nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local
commonLabels: {}

image:
  registry: ""
  repository: kvstore
  tag: "" # defaults to the chart's appVersion
  digest: "" # sha256:…; overrides the tag
  pullPolicy: IfNotPresent
  pullSecrets: []

# Number of voting members. See README.md before scaling up or down.
replicaCount: 3
# Number of initial members. Do not change it after installation. For a single-member cluster, also set this to 1.
initialReplicaCount: 3
# With `new`, the pods form a cluster once. With `existing`, they never do, and wait for a recovery.
initialClusterState: new
initialClusterToken: kvstore-k8s

# Members that serve clients but never vote, behind the Service RELEASE-read. See README.md before scaling down.
readReplicas:
  count: 0
  # If set, each of these replaces the top-level value of the same name.
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []

# The API gateway, behind the Service RELEASE-gateway. See README.md.
gateway:
  enabled: false
  replicaCount: 2
  # Worker processes in each pod. Each can use one core.
  workers: 2
  # A Secret whose key `password` is the password of the gateway's user. Required with auth.rbac.create.
  existingSecret: ""
  # A Secret with the gateway's own tls.crt and tls.key. Required with auth.client.enableAuthentication.
  certificateSecret: ""
  # Serve the registered services over DNS in this zone, such as kv.internal.
  dnsZone: ""
  # More options of `kvstore gateway`, such as --trusted-proxies=10.0.0.0/8.
  extraArgs: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests:
      cpu: 250m
      memory: 256Mi
  nodeSelector: {}
  tolerations: []

# Confirms that the manual steps of a rejected upgrade are done. The error prints the value, which is valid once.
confirmUpgrade: ""

upgrade:
  # The IDs or kinds of the items from `kvstore upgrade status` that need not stop an upgrade from the previous release.
  accept: []

# Automatically replace a member that lost its disk or whose state has diverged.
replaceDamagedMember: true

autoCompactionMode: ""
autoCompactionRetention: ""
# Unless this is false, members compact the oldest history when the quota is nearly reached. Turn it off under kube-apiserver.
autoCompactionNearQuota: null
logLevel: info

auth:
  rbac:
    # Required, unless auth.client.enableAuthentication is set. `true` creates the user root and enables authentication,
    # so that a new cluster never serves anonymous clients. With `false`, every pod can read and write all keys.
    create: null
    rootPassword: ""
    existingSecret: ""
    existingSecretPasswordKey: root-password
  client:
    secureTransport: false
    # Require client certificates signed by the CA. The Common Name is the user for gRPC calls without a token.
    enableAuthentication: false
    useAutoTLS: false
    existingSecret: ""
    certFilename: tls.crt
    certKeyFilename: tls.key
    caFilename: ca.crt
  peer:
    secureTransport: false
    enableAuthentication: false
    useAutoTLS: false
    existingSecret: ""
    certFilename: tls.crt
    certKeyFilename: tls.key
    caFilename: ca.crt

# Issue the certificates for `secureTransport` where no `existingSecret` is set.
certManager:
  enabled: false
  issuerRef:
    name: ""
    kind: Issuer
    group: cert-manager.io
  duration: 2160h
  renewBefore: 720h

containerPorts:
  client: 2379
  peer: 2380
  metrics: 2381

service:
  type: ClusterIP
  ports:
    client: 2379
  annotations: {}

persistence:
  enabled: true
  storageClass: ""
  accessModes: [ReadWriteOnce]
  size: 8Gi
  annotations: {}
  labels: {}

# Encrypt the members' logs and snapshots. See README.md before changing or removing the Secret.
encryption:
  # A Secret whose key `encryption.key` is the key file.
  existingSecret: ""

# All data is kept in memory: allow 1.25 times the quota (2 GiB by default) plus 384 MiB. A lower limit lowers the quota.
# The worst case, when large values replace many small ones, is 3 times the quota. See docs/operations/space.md.
resources:
  requests:
    cpu: 500m
    memory: 3Gi

podAnnotations: {}
# For the pods of members and jobs.
podLabels: {}
terminationGracePeriodSeconds: 30

# Scheduling, for members and jobs. Pod anti-affinity applies only to members.
priorityClassName: ""
nodeSelector: {}
tolerations: []

# Prefer (soft) or require (hard) that members run on different nodes. Empty disables anti-affinity.
podAntiAffinityPreset: soft
# Overrides podAntiAffinityPreset.
affinity: {}
# If empty, members are spread across zones where possible.
topologySpreadConstraints: []

podSecurityContext:
  enabled: true
  fsGroup: 10001
containerSecurityContext:
  enabled: true
  runAsUser: 10001
  runAsGroup: 10001

# A member does not respond to probes while it waits to join or loads its data. Allow up to 30 minutes.
startupProbe:
  enabled: true
  periodSeconds: 5
  timeoutSeconds: 3
  failureThreshold: 360
livenessProbe:
  enabled: true
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  enabled: true
  periodSeconds: 5
  timeoutSeconds: 3
  failureThreshold: 2

# Any setting from docs/reference/configuration.md, such as {name: KVSTORE_QUOTA_BACKEND_BYTES, value: "8589934592"}.
extraEnvVars: []
extraEnvVarsCM: ""
extraEnvVarsSecret: ""
extraVolumes: []
extraVolumeMounts: []

serviceAccount:
  # Also creates the account and the Role of the job that records that the cluster has formed.
  create: true
  name: ""
  annotations: {}

pdb:
  create: true
  minAvailable: ""
  maxUnavailable: 1

networkPolicy:
  enabled: true
  # If false, only pods labeled RELEASE-client: "true" can reach the client port.
  allowExternal: true

metrics:
  # Add pod annotations for annotation-based Prometheus discovery.
  enabled: false
  podAnnotations:
    prometheus.io/scrape: "true"
    prometheus.io/port: "2381"
  serviceMonitor:
    enabled: false
    namespace: ""
    interval: 15s
    scrapeTimeout: ""
    labels: {}
  prometheusRule:
    enabled: false
    # Include alerts such as etcdMembersDown. Disable this if Prometheus already has etcd's alerts, as kube-prometheus does.
    etcdAlerts: true
    namespace: ""
    labels: {}

# Scheduled, verified backups of the cluster.
disasterRecovery:
  enabled: false
  # Object storage URL, such as s3://bucket/path, to use instead of a volume. Build the image with EXTRAS=backup.
  destination: ""
  # A Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""
  # A Secret whose key `token` is a service token for backups. Without one, the job logs in as root.
  tokenSecret: ""
  # Encrypt the backups to these public keys (age1… or SSH).
  encryptTo: []
  # Without `encryptTo`, write plaintext backups even if the members are encrypted at rest.
  plaintext: false
  cronjob:
    schedule: "0 * * * *"
    # A backup that takes longer fails, so that the next one can start.
    activeDeadlineSeconds: 3000
    historyLimit: 1
    snapshotHistoryLimit: 24
    # Also keep the last backup of this many days, or 0. The volume must hold up to 38 backups with these defaults.
    dailyHistoryLimit: 14
    resources:
      requests:
        cpu: 100m
        memory: 256Mi
  pvc:
    existingClaim: ""
    size: 8Gi
    storageClassName: ""

# Setting `backup` or `member` stops the cluster and rebuilds it. Clear both to start it. See README.md.
recovery:
  # The backup to restore: a file name on the backup volume or at the destination, or a URL.
  backup: ""
  # The surviving pod, such as kvstore-2. With `backup`, the pod that restores it; by default, the first.
  member: ""
  # Each combination of `backup`, `member` and `id` runs once. To repeat one, set a new `id`, such as the date.
  id: ""
  # A Secret whose key `identity` is the age or SSH private key of an encrypted backup.
  identitySecret: ""
  # Also restore the backup's users, roles, tokens and issuers, instead of keeping the current ones.
  restoreAccess: false
