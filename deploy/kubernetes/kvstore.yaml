# Rendered by `make manifests` from deploy/helm, f1336723dd76a8dd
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
    app.kubernetes.io/version: "0.8.0"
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
    app.kubernetes.io/version: "0.8.0"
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
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
automountServiceAccountToken: false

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
    app.kubernetes.io/version: "0.8.0"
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
    app.kubernetes.io/version: "0.8.0"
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
    app.kubernetes.io/version: "0.8.0"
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
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
  # The next upgrade is checked against these.
  annotations:
    kvstore/members: "3"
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
        app.kubernetes.io/version: "0.8.0"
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
          image: "kvstore:0.8.0"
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
              # A founder that finds no data founds the cluster with the others. All other pods join it.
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
              value: "http://$(KVSTORE_NAME).kvstore-headless.kvstore.svc.cluster.local:2379"
            - name: KVSTORE_LISTEN_PEER_URLS
              value: http://0.0.0.0:2380
            - name: KVSTORE_INITIAL_ADVERTISE_PEER_URLS
              value: "http://$(KVSTORE_NAME).kvstore-headless.kvstore.svc.cluster.local:2380"
            # For probes and Prometheus. This port has no TLS and exposes no keys or values.
            - name: KVSTORE_LISTEN_METRICS_URLS
              value: http://0.0.0.0:2381
            - name: KVSTORE_INITIAL_CLUSTER
              value: "kvstore-0=http://kvstore-0.kvstore-headless.kvstore.svc.cluster.local:2380,kvstore-1=http://kvstore-1.kvstore-headless.kvstore.svc.cluster.local:2380,kvstore-2=http://kvstore-2.kvstore-headless.kvstore.svc.cluster.local:2380"
            - name: KVSTORE_INITIAL_CLUSTER_STATE
              value: new
            - name: KVSTORE_INITIAL_CLUSTER_TOKEN
              value: "kvstore-k8s"
            - name: KVSTORE_REPLACE_DAMAGED_MEMBER
              value: "true"
            - name: KVSTORE_LOG_LEVEL
              value: "info"
            - name: KVSTORE_ENDPOINTS
              value: "http://$(KVSTORE_NAME).kvstore-headless.kvstore.svc.cluster.local:2379"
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
apiVersion: batch/v1
kind: CronJob
metadata:
  name: "kvstore-backup"
  namespace: "kvstore"
  labels:
    app.kubernetes.io/name: "kvstore"
    app.kubernetes.io/instance: "kvstore"
    app.kubernetes.io/version: "0.8.0"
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
            app.kubernetes.io/name: "kvstore"
            app.kubernetes.io/instance: "kvstore"
            app.kubernetes.io/version: "0.8.0"
            app.kubernetes.io/managed-by: Helm
            app.kubernetes.io/component: backup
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
              image: "kvstore:0.8.0"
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
