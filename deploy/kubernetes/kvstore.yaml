# Rendered by `make manifests` from deploy/helm, fcffa92c453161c8
---
# Source: kvstore/templates/networkpolicy.yaml
# Without TLS, any process that can reach the peer port can impersonate a member.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "kvstore"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "kvstore"
      app.kubernetes.io/instance: "kvstore"
      app.kubernetes.io/component: member
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: peer
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "kvstore"
              app.kubernetes.io/instance: "kvstore"
              app.kubernetes.io/component: member
    - ports:
        - port: metrics
    - ports:
        - port: client

---
# Source: kvstore/templates/pdb.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "kvstore"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: "kvstore"
      app.kubernetes.io/instance: "kvstore"
      app.kubernetes.io/component: member

---
# Source: kvstore/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "kvstore"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
automountServiceAccountToken: false

---
# Source: kvstore/templates/state.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "kvstore-formation"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
---
# Source: kvstore/templates/state.yaml
# Containers read this when they start, so a change restarts no pod. Once `formed` or `observed` is set,
# a pod with an empty volume can only join the cluster. The formation job sets both. No manifest has
# `observed`, so neither a rollback nor an apply removes it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: "kvstore-state"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
data:
  voters: "kvstore-0=http://kvstore-0.kvstore-headless.kvstore.svc.cluster.local:2380,kvstore-1=http://kvstore-1.kvstore-headless.kvstore.svc.cluster.local:2380,kvstore-2=http://kvstore-2.kvstore-headless.kvstore.svc.cluster.local:2380"
  recovery: ""
---
# Source: kvstore/templates/backup.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: "kvstore-backups"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
  annotations:
    # Backups outlive the release.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: "8Gi"
---
# Source: kvstore/templates/state.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: "kvstore-formation"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: ["kvstore-state"], verbs: [patch]}
---
# Source: kvstore/templates/state.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: "kvstore-formation"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "kvstore-formation"}
subjects:
  - {kind: ServiceAccount, name: "kvstore-formation", namespace: "kvstore"}
---
# Source: kvstore/templates/services.yaml
# Routes clients to any ready member.
apiVersion: v1
kind: Service
metadata:
  name: "kvstore"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
spec:
  type: ClusterIP
  ports:
    - name: client
      port: 2379
      targetPort: client
  selector:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/component: member
---
# Source: kvstore/templates/services.yaml
# Gives each pod a stable DNS name for peer traffic.
apiVersion: v1
kind: Service
metadata:
  name: "kvstore-headless"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/component: members
spec:
  clusterIP: None
  # Members must resolve each other to form a majority, and none is ready before that.
  publishNotReadyAddresses: true
  ports:
    - name: client
      port: 2379
      targetPort: client
    - name: peer
      port: 2380
      targetPort: peer
    - name: metrics
      port: 2381
      targetPort: metrics
  selector:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/component: member

---
# Source: kvstore/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "kvstore"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
  # The next upgrade is checked against these.
  annotations:
    kvstore/members: "3"
    kvstore/root-password-secret: "kvstore-root/root-password"
spec:
  replicas: 3
  serviceName: "kvstore-headless"
  # Members only become ready once they form a majority, so they must start in parallel.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/name: "kvstore"
      app.kubernetes.io/instance: "kvstore"
      app.kubernetes.io/component: member
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "kvstore"
        app.kubernetes.io/instance: "kvstore"
        app.kubernetes.io/version: "0.15.0"
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/component: member
    spec:
      serviceAccountName: "kvstore"
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - podAffinityTerm:
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/component: member
                    app.kubernetes.io/instance: kvstore
                    app.kubernetes.io/name: kvstore
                topologyKey: kubernetes.io/hostname
              weight: 100
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "kvstore"
              app.kubernetes.io/instance: "kvstore"
              app.kubernetes.io/component: member
      containers:
        - name: kvstore
          image: "kvstore:0.15.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          command: [sh, -c]
          args:
            - |
              state=/etc/kvstore-state
              # Starting ends a recovery. A new volume also learns which ones must not run again.
              records=/var/lib/kvstore/recoveries
              rm -f $records/current
              for recovery in $(cat $state/recoveries 2>/dev/null); do
                mkdir -p $records && touch "$records/$recovery"
              done
              if [ -s $state/formed ] || [ -s $state/observed ] || [ "$KVSTORE_INITIAL_CLUSTER_STATE" = existing ]; then
                export KVSTORE_INITIAL_CLUSTER_STATE=existing
                # A pod can join through any voter, because the founders may have lost their volumes.
                for voter in $(tr , ' ' <$state/voters); do
                  case ",$KVSTORE_INITIAL_CLUSTER," in
                  *",${voter%%=*}="*) ;;
                  *) export KVSTORE_INITIAL_CLUSTER="$KVSTORE_INITIAL_CLUSTER,$voter" ;;
                  esac
                done
              elif [ -d /var/lib/kvstore/member ]; then
                echo "warning: the release has not recorded its cluster, so pods with empty volumes could form another. Once it runs, set initialClusterState=existing." >&2
              fi
              # In a new release, the founders form the cluster. All other pods join it.
              case ",$KVSTORE_INITIAL_CLUSTER," in
              *",$KVSTORE_NAME="*) ;;
              *)
                export KVSTORE_INITIAL_CLUSTER_STATE=existing
                export KVSTORE_INITIAL_CLUSTER="$KVSTORE_INITIAL_CLUSTER,$KVSTORE_NAME=$KVSTORE_INITIAL_ADVERTISE_PEER_URLS"
                ;;
              esac
              exec kvstore serve
          env:
            - name: KVSTORE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: KVSTORE_DATA_DIR
              value: /var/lib/kvstore
            - name: KVSTORE_LISTEN_CLIENT_URLS
              value: http://0.0.0.0:2379
            - name: KVSTORE_ADVERTISE_CLIENT_URLS
              value: http://$(KVSTORE_NAME).kvstore-headless.kvstore.svc.cluster.local:2379
            - name: KVSTORE_LISTEN_PEER_URLS
              value: http://0.0.0.0:2380
            - name: KVSTORE_INITIAL_ADVERTISE_PEER_URLS
              value: http://$(KVSTORE_NAME).kvstore-headless.kvstore.svc.cluster.local:2380
            - name: KVSTORE_LISTEN_METRICS_URLS
              value: http://0.0.0.0:2381
            - name: KVSTORE_INITIAL_CLUSTER
              value: kvstore-0=http://kvstore-0.kvstore-headless.kvstore.svc.cluster.local:2380,kvstore-1=http://kvstore-1.kvstore-headless.kvstore.svc.cluster.local:2380,kvstore-2=http://kvstore-2.kvstore-headless.kvstore.svc.cluster.local:2380
            - name: KVSTORE_INITIAL_CLUSTER_STATE
              value: new
            - name: KVSTORE_INITIAL_CLUSTER_TOKEN
              value: kvstore-k8s
            - name: KVSTORE_INITIAL_ROOT_PASSWORD_FILE
              value: /etc/kvstore/root/password
            - name: KVSTORE_REPLACE_DAMAGED_MEMBER
              value: "true"
            - name: KVSTORE_LOG_LEVEL
              value: info
            - name: KVSTORE_ENDPOINTS
              value: http://$(KVSTORE_NAME).kvstore-headless.kvstore.svc.cluster.local:2379
          lifecycle:
            preStop:
              # Give Services time to stop routing to the pod. It remains a cluster member.
              exec:
                command: [sleep, "3"]
          ports:
            - name: client
              containerPort: 2379
            - name: peer
              containerPort: 2380
            - name: metrics
              containerPort: 2381
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            failureThreshold: 2
            periodSeconds: 5
            timeoutSeconds: 3
          startupProbe:
            httpGet:
              path: /livez
              port: metrics
            failureThreshold: 360
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests:
              cpu: 500m
              memory: 3Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/kvstore
            - name: release-state
              mountPath: /etc/kvstore-state
              readOnly: true
            - name: root-password
              mountPath: /etc/kvstore/root
              readOnly: true
      volumes:
        # Not variables: the kubelet would need the API server to restart a crashed container.
        - name: release-state
          projected:
            sources:
              - configMap: {name: "kvstore-state", optional: true}
              - configMap: {name: "kvstore-recoveries", optional: true}
        - name: root-password
          secret:
            secretName: "kvstore-root"
            items:
              - {key: "root-password", path: password}
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: "8Gi"

---
# Source: kvstore/templates/backup.yaml
# Checks that the volume is writable. Most storage classes bind a claim only once a pod uses it, and
# `helm --wait` waits until it is bound.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod template is immutable, so each version has its own name.
  name: "kvstore-backup-volume-92bd3be8"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/component: backup-volume
spec:
  template:
    metadata:
      labels:
        app.kubernetes.io/component: backup-volume
        app.kubernetes.io/instance: kvstore
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: kvstore
        app.kubernetes.io/version: 0.15.0
    spec:
      restartPolicy: OnFailure
      serviceAccountName: "kvstore"
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: backup-volume
          image: "kvstore:0.15.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          command: [sh, -ec, 'file=$(mktemp -p /backups); rm "$file"']
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
          volumeMounts:
            - {name: backups, mountPath: /backups}
      volumes:
        - name: backups
          persistentVolumeClaim:
            claimName: "kvstore-backups"
---
# Source: kvstore/templates/state.yaml
# Records the formation. It needs neither hooks nor `lookup`, so it also works with `kubectl apply`.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod template is immutable, so each version has its own name.
  name: "kvstore-formation-9e34ee68"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/component: formation
spec:
  backoffLimit: 10
  template:
    metadata:
      labels:
        app.kubernetes.io/component: formation
        app.kubernetes.io/instance: kvstore
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: kvstore
        app.kubernetes.io/version: 0.15.0
    spec:
      automountServiceAccountToken: true
      enableServiceLinks: false
      restartPolicy: OnFailure
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: kvstore-formation
      containers:
        - name: formation
          image: "kvstore:0.15.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          env:
            - name: ADDRESSES
              value: "kvstore-0.kvstore-headless.kvstore.svc.cluster.local:2381 kvstore-1.kvstore-headless.kvstore.svc.cluster.local:2381 kvstore-2.kvstore-headless.kvstore.svc.cluster.local:2381"
            - name: CONFIG_MAP_PATH
              value: "/api/v1/namespaces/kvstore/configmaps/kvstore-state"
          command: [python, -c]
          args:
            - |
              """Waits until a member is ready, and then records that in the release's ConfigMap."""
              
              import os
              import ssl
              import sys
              import time
              from contextlib import closing
              from http import HTTPStatus
              from http.client import HTTPConnection, HTTPException, HTTPSConnection
              from pathlib import Path
              
              ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
              FAILURE = "cannot record that the cluster has formed"
              PATCH = '{"data": {"formed": "true", "observed": "true"}}'
              
              
              def problem(address: str) -> str:
                  """Return "" if the member is part of a cluster with a leader, and otherwise why not."""
                  try:
                      with closing(HTTPConnection(address, timeout=2)) as member:
                          member.request("GET", "/readyz")
                          is_ready = member.getresponse().status == HTTPStatus.OK
                  except (OSError, HTTPException) as error:
                      return f"{address}: {error}"
                  return "" if is_ready else f"{address}: not ready"
              
              
              # There is no deadline, because an installation can wait for its volumes indefinitely.
              reported: list[str] = []
              while all(problems := [problem(address) for address in os.environ["ADDRESSES"].split()]):
                  if problems != reported:
                      hint = "If the pods are ready, check the network policies and podLabels."
                      sys.stderr.write(f"{FAILURE} yet: {'; '.join(problems)}. {hint}\n")
                      reported = problems
                  time.sleep(1)
              
              tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
              tls.load_verify_locations(ACCOUNT / "ca.crt")
              host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
              headers = {
                  "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",
                  "Content-Type": "application/merge-patch+json",
              }
              api = HTTPSConnection(host, port, timeout=30, context=tls)
              try:
                  api.request("PATCH", os.environ["CONFIG_MAP_PATH"], PATCH, headers)
                  response = api.getresponse()
              except (OSError, HTTPException) as error:
                  sys.exit(f"{FAILURE}: {error}. Allow this pod to reach the API server at {host}:{port}.")
              if response.status != HTTPStatus.OK:
                  sys.exit(f"{FAILURE}: {response.read().decode()}")
          resources:
            requests:
              cpu: 50m
              memory: 32Mi

---
# Source: kvstore/templates/backup.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: "kvstore-backup"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
spec:
  schedule: "0 * * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs would otherwise prevent all later backups.
      activeDeadlineSeconds: 3000
      template:
        metadata:
          labels:
            app.kubernetes.io/component: backup
            app.kubernetes.io/instance: kvstore
            app.kubernetes.io/managed-by: Helm
            app.kubernetes.io/name: kvstore
            app.kubernetes.io/version: 0.15.0
        spec:
          restartPolicy: OnFailure
          serviceAccountName: "kvstore"
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: backup
              image: "kvstore:0.15.0"
              imagePullPolicy: IfNotPresent
              securityContext:
                runAsNonRoot: true
                runAsUser: 10001
                runAsGroup: 10001
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              env:
                - name: KVSTORE_ENDPOINTS
                  value: "http://kvstore.kvstore.svc.cluster.local:2379"
                - name: KVSTORE_USER
                  value: root
                - name: KVSTORE_PASSWORD
                  valueFrom:
                    secretKeyRef:
                      name: "kvstore-root"
                      key: "root-password"
              command: [kvstore, backup, "--to=/backups", --keep=24, --keep-daily=14]
              resources:
                requests:
                  cpu: 100m
                  memory: 256Mi
              volumeMounts:
                - name: backups
                  mountPath: /backups
                - name: tmp
                  mountPath: /tmp
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: "kvstore-backups"
            - name: tmp
              emptyDir: {}
---
# Source: kvstore/templates/users.yaml
# Verifies root's password. If the cluster was created without authentication, it enables that first.
apiVersion: batch/v1
kind: Job
metadata:
  name: "kvstore-users"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.15.0"
    app.kubernetes.io/managed-by: Helm
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 10
  template:
    metadata:
      labels:
        app.kubernetes.io/component: users
        app.kubernetes.io/instance: kvstore
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: kvstore
        app.kubernetes.io/version: 0.15.0
    spec:
      restartPolicy: OnFailure
      serviceAccountName: "kvstore"
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: users
          image: "kvstore:0.15.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          env:
            - name: KVSTORE_ENDPOINTS
              value: "http://kvstore.kvstore.svc.cluster.local:2379"
            - name: KVSTORE_USER
              value: root
            - name: KVSTORE_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: "kvstore-root"
                  key: "root-password"
          command: [sh, -ec]
          args:
            - |
              status=$(kvstore auth status)
              if ! echo "$status" | grep -q 'Status: true'; then
                # An existing root may have another password.
                if kvstore user list | grep -qx root; then verb=passwd; else verb=add; fi
                printf %s "$KVSTORE_PASSWORD" | kvstore user $verb root --password-stdin
                kvstore role list | grep -qx root || kvstore role add root
                kvstore user grant-role root root
                kvstore auth enable
              fi
              if ! kvstore user get root; then
                echo "Cannot log in as root. If the password was rejected, remove any line break from the Secret," >&2
                echo "or set root's password to the Secret's: kvstore user passwd root --user=root" >&2
                exit 1
              fi
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
          volumeMounts:
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}

