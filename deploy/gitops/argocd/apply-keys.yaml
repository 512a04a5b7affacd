# Runs after each sync. If the job fails, the sync fails too; see the job's log for the cause.

apiVersion: batch/v1
kind: Job
metadata:
  name: apply-keys
  annotations:
    argocd.argoproj.io/hook: PostSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  backoffLimit: 3
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: apply
          image: kvstore:0.2.0
          command: [kvstore, apply, --yes, --prune, --keys-only, /keys/config.yaml]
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
