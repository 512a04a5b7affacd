{{/* The options of `kvstore upgrade status` for the steps that leave the previous release in this upgrade. A cluster
without a quorum cannot be asked, and the upgrade may be its repair. */}}
{{- define "kvstore.upgradeSteps" -}}
{{- $previous := include "kvstore.previousVersion" . -}}
{{- $hasQuorum := gt (mul 2 .live.ready) (int .live.members) -}}
{{- if and $hasQuorum (eq .live.version $previous) (semverCompare (print ">" $previous) .next.version) -}}
  --before=members
  {{- $gateway := include "kvstore.lookup" (list .root "apps/v1" "Deployment" (print .name "-gateway")) | fromJson -}}
  {{- if and $gateway (.root.Values.gateway).enabled }} --before=gateways{{ end -}}
{{- end -}}
{{- end -}}

{{/* A hook that asks the members whether each of them can be stopped, and which items the upgrade's steps affect.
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
{{- $accepted := ($root.Values.upgrade).accept | default (list) -}}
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
              value: {{ if .checksQuorum }}{{ join " " $names | quote }}{{ else }}""{{ end }}
            - name: STEPS
              value: {{ .steps | quote }}
            - name: KVSTORE_ENDPOINTS
              value: {{ join "," $urls | quote }}
            {{- range $name, $value := pick $env "KVSTORE_CACERT" "KVSTORE_CERT" "KVSTORE_KEY" "KVSTORE_INSECURE_SKIP_TLS_VERIFY" }}
            - name: {{ $name }}
              value: {{ $value | quote }}
            {{- end }}
            {{- with .login }}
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
              {{- if .steps }}
              # A digest or a tag such as `latest` may still name the previous release.
              if kvstore --version | grep -qF 'kvstore {{ include "kvstore.previousVersion" . }}'; then STEPS=; fi
              {{- end }}
              {{- if not .login }}
              if kvstore auth status | grep -q 'Status: true'; then
                echo "Only the readiness probes were checked, because this release has no credentials."
                {{- if not (has "no-credentials" $accepted) }}
                if [ -n "$STEPS" ]; then
                  echo "Upgrade rejected; nothing was changed. Run the new release's 'kvstore upgrade status' as root, and fix its items." >&2
                  echo "Then repeat the upgrade with --set 'upgrade.accept={no-credentials}'." >&2
                  exit 1
                fi
                {{- end }}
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
              if [ -n "$STEPS" ] && ! kvstore upgrade status $STEPS "$@"; then
                echo "Upgrade rejected; nothing was changed. Fix these items, and repeat the upgrade." >&2
                echo "To accept items as they are, add --set 'upgrade.accept={ID,ID}'." >&2
                exit 1
              fi
            - upgrade-check
            {{- range without $accepted "no-credentials" }}
            - {{ print "--accept=" . | replace "$" "$$" | quote }}
            {{- end }}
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
