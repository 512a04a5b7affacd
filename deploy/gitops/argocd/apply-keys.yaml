# Rolls the keys out after each sync. If instances reject them, the job and the sync fail.
# With 'kvstore policy set config/shop/ --require-rollout', a rollout outlives an evicted pod.

apiVersion: batch/v1
kind: Job
metadata:
  name: apply-keys
  annotations:
    argocd.argoproj.io/hook: PostSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  # A retry would give a rejected change to more instances.
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: rollout
          image: kvstore:0.15.0
          command: [kvstore, rollout, --prune, --keys-only, --message=argocd-sync, /keys/config.yaml]
          env:
            - name: KVSTORE_ENDPOINTS
              value: http://kvstore.kvstore.svc.cluster.local:2379
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: keys
              mountPath: /keys
      volumes:
        - name: keys
          configMap:
            name: keys
