# Runs the service `web` under `kvstore run`, which registers it, writes its configuration file, and
# restarts it when that changes. Its image needs `COPY --from=kvstore /opt/kvstore /opt/kvstore`.
# The pod logs in with its service account (docs/operations/issuers.md), and needs a Secret
# `web-kvstore` with the key `ca.crt`. See docs/guides/containers.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  # Give a new pod time to pass the gateways' first check before an old one leaves.
  minReadySeconds: 10
  strategy:
    rollingUpdate:
      maxUnavailable: 0
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      terminationGracePeriodSeconds: 45
      # Every image must have a numeric user other than root, or its container needs `runAsUser`.
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: web
          image: web
          command:
            - /opt/kvstore/bin/kvstore
            - run
            - --prefix=config/web/
            - --file=/var/lib/web/config.json
            - --cache=/var/lib/web/cache
            - --service=web
            - --address=[$(POD_IP)]:8080
            - --health=/
            - --min-drain=5s
            # The pod's address, so that a program that listens only on localhost is not ready.
            - --ready=http://[$(POD_IP)]:8080/
            - --ready-timeout=2m
            - --listen-probes=:9101
            - --
          # Your program.
          args: [web, --port=8080, --config=/var/lib/web/config.json]
          ports:
            - {name: http, containerPort: 8080}
            - {name: probes, containerPort: 9101}
          # Fails for --min-drain before each restart. The Service must drop the pod in that time.
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 1
            failureThreshold: 2
            timeoutSeconds: 5
          # Passes during a start, for up to --ready-timeout, so the pod needs no startup probe.
          livenessProbe:
            httpGet: {path: /livez, port: probes}
            initialDelaySeconds: 20
            periodSeconds: 10
            timeoutSeconds: 5
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - {name: KVSTORE_ENDPOINTS, value: "https://kvstore.kvstore.svc.cluster.local:2379"}
            - {name: KVSTORE_CACERT, value: /etc/kvstore/ca.crt}
            - {name: KVSTORE_TOKEN_FILE, value: /etc/kvstore/token}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          volumeMounts:
            - {name: kvstore, mountPath: /etc/kvstore, readOnly: true}
            - {name: state, mountPath: /var/lib/web}
      volumes:
        # The cache outlasts restarts of the container, but not the pod.
        - name: state
          emptyDir: {}
        - name: kvstore
          projected:
            sources:
              - serviceAccountToken: {audience: kvstore, path: token}
              - secret: {name: web-kvstore, items: [{key: ca.crt, path: ca.crt}]}
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector: {app: web}
  ports:
    - {name: http, port: 80, targetPort: http}
