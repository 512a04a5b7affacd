# Runs the service `web` from an unmodified image, and registers each pod from a second container.
# The agent beside it serves its configuration (Kubernetes 1.29 or newer).
# It needs the store of deploy/kubernetes/kvstore-gateway.yaml, and a Secret `web-kvstore` with the
# keys `token` and `ca.crt`. See docs/operations/deployment.md.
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
      initContainers:
        # A native sidecar, so that the configuration URL works before `web` starts.
        - name: agent
          image: kvstore:0.15.0
          restartPolicy: Always
          command: [kvstore, agent]
          # Every container of the pod gets this token's permissions through the agent.
          args: [--default-token-file=/etc/kvstore/token, --data-dir=/var/lib/kvstore-agent/data, "--advertise=$(POD_IP)"]
          # The kubelet cannot reach the pod's loopback address, so the probe runs inside.
          startupProbe:
            exec:
              command: [python, -c, "import socket; socket.create_connection(('127.0.0.1', 8500))"]
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 60
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - {name: KVSTORE_ENDPOINTS, value: "https://kvstore.kvstore.svc.cluster.local:2379"}
            - {name: KVSTORE_CACERT, value: /etc/kvstore/ca.crt}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
          volumeMounts:
            - {name: kvstore, mountPath: /etc/kvstore, readOnly: true}
            - {name: agent, mountPath: /var/lib/kvstore-agent}
      containers:
        - name: web
          image: nginxinc/nginx-unprivileged:1.28
          env:
            # The program reads this URL at startup, and needs no token.
            - {name: CONFIG_URL, value: "http://127.0.0.1:8500/v1/config?prefix=config/web/&format=json"}
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            httpGet: {path: /, port: http}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          lifecycle:
            preStop:
              # Keep serving during the drain, which takes 5 to 8 seconds.
              exec:
                command: [sleep, "10"]
        # Not an init container with `restartPolicy: Always`, which would get SIGTERM after `web`.
        - name: register
          image: kvstore:0.15.0
          command: [kvstore, service, register]
          # The brackets are for an IPv6 address; kvstore removes them from an IPv4 one.
          args: [--name=web, "--address=[$(POD_IP)]:8080", --health=/, --when-ready, --min-drain=5s, --ready-file=/dev/shm/registered]
          # The pod is ready only once it is registered, so a wrong token stops the rollout.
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
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
          volumeMounts:
            - {name: kvstore, mountPath: /etc/kvstore, readOnly: true}
      volumes:
        - name: kvstore
          secret: {secretName: web-kvstore}
        # The agent's copies outlast restarts of the containers, but not the pod.
        - name: agent
          emptyDir: {}
