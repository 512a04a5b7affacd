# Runs the service `web` under `kvstore run`, which registers it, passes its configuration in
# environment variables, and restarts it when that changes. The image needs both programs.
# The pod logs in with its service account (docs/operations/issuers.md), and needs a Secret
# `web-kvstore` with the key `ca.crt`. See docs/operations/deployment.md.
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
            - kvstore
            - run
            - --prefix=config/web/
            - --service=web
            - --address=[$(POD_IP)]:8080
            - --health=/
            - --min-drain=5s
            - --ready=http://127.0.0.1:8080/
            - --ready-file=/dev/shm/registered
            - --
          # Your program.
          args: [web, --port=8080]
          # The pod is ready only once it is registered, so a failed login stops the rollout.
          readinessProbe:
            exec:
              command: [test, -f, /dev/shm/registered]
            periodSeconds: 2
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
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          volumeMounts:
            - {name: kvstore, mountPath: /etc/kvstore, readOnly: true}
      volumes:
        - name: kvstore
          projected:
            sources:
              - serviceAccountToken: {audience: kvstore, path: token}
              - secret: {name: web-kvstore, items: [{key: ca.crt, path: ca.crt}]}
