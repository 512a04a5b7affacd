{{/* A hook that asks the members whether each of them can be stopped, by the rule of `kvstore doctor`.
It runs before the new values apply, so it connects with the settings of the running pods. */}}
{{- define "kvstore.upgradeCheckJob" -}}
{{- $root := .root -}}
{{- $running := (include "kvstore.lookup" (list $root "apps/v1" "StatefulSet" .name) | fromJson).spec.template.spec -}}
{{- $env := dict -}}
{{- range $running.containers -}}
  {{- if eq .name "kvstore" -}}
    {{- range .env }}{{ $_ := set $env .name (default "" .value) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- $certificate := dict -}}
{{- range $running.volumes -}}
  {{- if eq .name "client-certificate" }}{{ $certificate = . }}{{ end -}}
{{- end -}}
{{- $names := list -}}
{{- $urls := list -}}
{{- range until (int .members) -}}
  {{- $names = append $names (printf "%s-%d" $.name .) -}}
  {{- $urls = append $urls (replace "$(KVSTORE_NAME)" (last $names) (get $env "KVSTORE_ENDPOINTS")) -}}
{{- end -}}
{{- /* A failed pod is kept for its log only if it is not restarted. */ -}}
{{- $pod := include "kvstore.jobPod" $root | fromYaml -}}
{{- $_ := set $pod "restartPolicy" "Never" -}}
{{- $_ = set $pod "serviceAccountName" $running.serviceAccountName }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ printf "%s-upgrade-check" .name | quote }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" $root | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 1
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels:
        {{- include "kvstore.jobLabels" (list $root "upgrade-check") | nindent 8 }}
    spec:
      {{- toYaml $pod | nindent 6 }}
      containers:
        - name: upgrade-check
          {{- include "kvstore.container" $root | nindent 10 }}
          env:
            - name: MEMBERS
              value: {{ join " " $names | quote }}
            - name: KVSTORE_ENDPOINTS
              value: {{ join "," $urls | quote }}
            {{- range $name, $value := pick $env "KVSTORE_CACERT" "KVSTORE_CERT" "KVSTORE_KEY" "KVSTORE_INSECURE_SKIP_TLS_VERIFY" }}
            - name: {{ $name }}
              value: {{ $value | quote }}
            {{- end }}
            {{- with .live.rootSecret }}
            - name: KVSTORE_USER
              value: root
            - name: KVSTORE_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ dir . | quote }}
                  key: {{ base . | quote }}
            {{- end }}
          command: [sh, -ec]
          args:
            - |
              {{- if not .live.rootSecret }}
              if kvstore auth status | grep -q 'Status: true'; then
                echo "Only the readiness probes were checked, because this release has no credentials."
                exit 0
              fi
              {{- end }}
              for member in $MEMBERS; do
                if ! kvstore upgrade status "$member"; then
                  echo "Upgrade rejected; nothing was changed. Run 'kvstore doctor' and repair the cluster." >&2
                  echo "If the upgrade is itself the repair, repeat it with --no-hooks." >&2
                  exit 1
                fi
              done
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
          volumeMounts:
            - name: tmp
              mountPath: /tmp
            {{- if $certificate }}
            - name: client-certificate
              mountPath: /etc/kvstore/client
              readOnly: true
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- with $certificate }}
        {{- toYaml (list .) | nindent 8 }}
        {{- end }}
{{- end -}}
