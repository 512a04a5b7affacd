{{- define "kvstore.gatewayUserJob" -}}
backoffLimit: 10
template:
  metadata:
    labels:
      {{- include "kvstore.jobLabels" (list . "gateway-user") | nindent 6 }}
  spec:
    {{- include "kvstore.jobPod" . | nindent 4 }}
    containers:
      - name: gateway-user
        {{- include "kvstore.jobContainer" . | nindent 8 }}
          - name: NAME
            value: {{ printf "%s-gateway" (include "kvstore.fullname" .) | quote }}
          - name: PASSWORD
            valueFrom:
              {{- include "kvstore.gatewayPassword" . | nindent 14 }}
        command: [sh, -ec]
        args:
          - |
            roles=$(kvstore role list)
            echo "$roles" | grep -qxF "$NAME" || kvstore role add "$NAME"
            kvstore role grant-permission "$NAME" read --prefix services/
            kvstore role grant-permission "$NAME" read --prefix gateway/
            kvstore role grant-permission "$NAME" write --prefix gateway/members/
            users=$(kvstore user list)
            if echo "$users" | grep -qxF "$NAME"; then verb=passwd; else verb=add; fi
            printf %s "$PASSWORD" | kvstore user $verb "$NAME" --password-stdin
            kvstore user grant-role "$NAME" "$NAME"
            if ! KVSTORE_USER=$NAME KVSTORE_PASSWORD=$PASSWORD kvstore get services/; then
              echo "Cannot log in as $NAME. If the password was rejected, remove any line break from the Secret." >&2
              exit 1
            fi
        resources:
          requests:
            cpu: 100m
            memory: 128Mi
        volumeMounts:
          {{- include "kvstore.jobMounts" . | nindent 10 }}
    volumes:
      {{- include "kvstore.jobVolumes" . | nindent 6 }}
{{- end -}}

{{- if and (.Values.gateway).enabled .Values.auth.rbac.create (include "kvstore.isRunning" .) }}
{{- $spec := include "kvstore.gatewayUserJob" . }}
# Creates the gateway's user and role. It is not a hook: with --wait, and in Argo CD, hooks run only
# once all pods are ready, and a gateway is not ready until it can read the store.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod template is immutable, so each version has its own name.
  name: {{ printf "%s-gateway-user-%s" (include "kvstore.fullname" .) (sha256sum $spec | trunc 8) | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
    app.kubernetes.io/component: gateway-user
spec:
  {{- $spec | nindent 2 }}
{{- end }}
