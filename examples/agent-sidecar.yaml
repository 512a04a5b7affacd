# A service with the Consul agent as a sidecar (Kubernetes 1.29 or newer).
# Replace the images and the endpoints, and create the ConfigMap kvstore-ca (ca.pem) and the
# Secret shop-token (token). See docs/reference/agent.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  replicas: 2
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      # Every image must have a numeric user other than root, or its container needs `runAsUser`.
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # A native sidecar starts before the service and stops after it, so the service can
        # always register and deregister. The node name is the pod's name.
        - name: agent
          image: kvstore
          restartPolicy: Always
          args:
            - agent
            - --endpoints=https://kvstore:2379
            - --cacert=/etc/kvstore/ca.pem
            # Every container of the pod gets this token's permissions through the agent.
            - --default-token-file=/etc/shop-token/token
            - --data-dir=/var/lib/kvstore-agent/data
            - --advertise=$(POD_IP)
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
          # The kubelet cannot reach the pod's loopback address, so the probe runs inside.
          startupProbe:
            exec:
              command: [python, -c, "import socket; socket.create_connection(('127.0.0.1', 8500))"]
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 60
          securityContext:
            runAsUser: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
          volumeMounts:
            - {name: agent-data, mountPath: /var/lib/kvstore-agent}
            - {name: kvstore-ca, mountPath: /etc/kvstore, readOnly: true}
            - {name: shop-token, mountPath: /etc/shop-token, readOnly: true}
      containers:
        # Consul's clients use localhost:8500 by default. See docs/guides/consul.md.
        - name: shop
          image: shop
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
      volumes:
        # Keeps the registrations across a restart of the agent's container.
        - name: agent-data
          emptyDir: {}
        - name: kvstore-ca
          configMap: {name: kvstore-ca}
        - name: shop-token
          secret: {secretName: shop-token}
