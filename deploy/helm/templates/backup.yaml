{{- with .Values.disasterRecovery }}
{{- if .enabled }}
{{- $full := include "kvstore.fullname" $ }}
{{- if not (or .destination .pvc.existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ printf "%s-backups" $full | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" $ | nindent 4 }}
  annotations:
    # Backups outlive the release.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .pvc.storageClassName }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources:
    requests:
      storage: {{ .pvc.size | quote }}
---
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ printf "%s-backup" $full | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" $ | nindent 4 }}
spec:
  schedule: {{ .cronjob.schedule | quote }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: {{ .cronjob.historyLimit | int64 }}
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs would otherwise prevent all later backups.
      activeDeadlineSeconds: {{ .cronjob.activeDeadlineSeconds | default 3000 | int64 }}
      template:
        metadata:
          labels:
            {{- include "kvstore.labels" $ | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "kvstore.jobPod" $ | nindent 10 }}
          containers:
            - name: backup
              {{- include "kvstore.jobContainer" (dict "Values" $.Values "Release" $.Release "Chart" $.Chart "tokenSecret" .tokenSecret) | nindent 14 }}
              command: [kvstore, backup, {{ printf "--to=%s" (default "/backups" .destination) | quote }}, --keep={{ .cronjob.snapshotHistoryLimit | int64 }}{{ with .cronjob.dailyHistoryLimit }}, --keep-daily={{ . | int64 }}{{ end }}{{ range .encryptTo }}, {{ printf "--encrypt-to=%s" . | quote }}{{ end }}]
              {{- with .cronjob.resources }}
              resources:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              {{- with .credentialsSecret }}
              envFrom:
                - secretRef:
                    name: {{ . | quote }}
              {{- end }}
              volumeMounts:
                {{- if not .destination }}
                - name: backups
                  mountPath: /backups
                {{- end }}
                {{- include "kvstore.jobMounts" $ | nindent 16 }}
          volumes:
            {{- if not .destination }}
            - name: backups
              persistentVolumeClaim:
                claimName: {{ default (printf "%s-backups" $full) .pvc.existingClaim | quote }}
            {{- end }}
            {{- include "kvstore.jobVolumes" $ | nindent 12 }}
{{- end }}
{{- end }}
