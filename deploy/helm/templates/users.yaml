{{- with .Values.auth.rbac }}
{{- if and (not .create) (or .rootPassword .existingSecret) }}
{{- fail "auth.rbac.rootPassword and auth.rbac.existingSecret have no effect without auth.rbac.create=true" }}
{{- end }}
{{- if not (or (kindIs "bool" .create) $.Values.auth.client.enableAuthentication) }}
{{- fail "choose authentication: set auth.rbac.create=true, with root's password in auth.rbac.existingSecret or auth.rbac.rootPassword. To let every pod read and write all keys instead, set auth.rbac.create=false" }}
{{- end }}
{{- end }}
{{- if .Values.auth.rbac.create }}
{{- $full := include "kvstore.fullname" . }}
{{- if not .Values.auth.rbac.existingSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "kvstore.passwordSecret" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
stringData:
  {{ .Values.auth.rbac.existingSecretPasswordKey | quote }}: {{ required "auth.rbac.create needs auth.rbac.rootPassword or auth.rbac.existingSecret" .Values.auth.rbac.rootPassword | quote }}
---
{{- end }}
{{- if include "kvstore.isRunning" . }}
# Verifies root's password. If the cluster was created without authentication, it enables that first.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ printf "%s-users" $full | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 10
  template:
    metadata:
      labels:
        {{- include "kvstore.jobLabels" (list . "users") | nindent 8 }}
    spec:
      {{- include "kvstore.jobPod" . | nindent 6 }}
      containers:
        - name: users
          {{- include "kvstore.jobContainer" . | nindent 10 }}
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
            {{- include "kvstore.jobMounts" . | nindent 12 }}
      volumes:
        {{- include "kvstore.jobVolumes" . | nindent 8 }}
{{- end }}
{{- end }}
