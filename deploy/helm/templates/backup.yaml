{{- define "kvstore.backupVolumeJob" -}}
template:
  metadata:
    labels:
      {{- include "kvstore.jobLabels" (list . "backup-volume") | nindent 6 }}
  spec:
    {{- include "kvstore.jobPod" . | nindent 4 }}
    containers:
      - name: backup-volume
        {{- include "kvstore.container" . | nindent 8 }}
        command: [sh, -ec, 'file=$(mktemp -p /backups); rm "$file"']
        resources:
          requests:
            cpu: 50m
            memory: 32Mi
        volumeMounts:
          - {name: backups, mountPath: /backups}
    volumes:
      - name: backups
        persistentVolumeClaim:
          claimName: {{ include "kvstore.backupClaim" . | quote }}
{{- end -}}

{{- with .Values.disasterRecovery }}
{{- if .enabled }}
{{- $full := include "kvstore.fullname" $ }}
{{- $isEncrypted := ($.Values.encryption).existingSecret }}
{{- range $.Values.extraEnvVars }}
  {{- if hasSuffix "_ENCRYPTION_KEY_FILE" .name }}{{ $isEncrypted = true }}{{ end }}
{{- end }}
{{- if and $isEncrypted (not (or .encryptTo .plaintext)) }}
{{- fail "the members are encrypted at rest, so the backup job needs a key: list a public key in disasterRecovery.encryptTo, or set disasterRecovery.plaintext=true" }}
{{- end }}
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
{{- $spec := include "kvstore.backupVolumeJob" $ }}
# Checks that the volume is writable. Most storage classes bind a claim only once a pod uses it, and
# `helm --wait` waits until it is bound.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod template is immutable, so each version has its own name.
  name: {{ printf "%s-backup-volume-%s" $full (sha256sum $spec | trunc 8) | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" $ | nindent 4 }}
    app.kubernetes.io/component: backup-volume
spec:
  {{- $spec | nindent 2 }}
---
{{- end }}
{{- /* During a recovery, a backup would only hold the volume and fail. */}}
{{- if not (include "kvstore.recovery" $) }}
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
            {{- include "kvstore.jobLabels" (list $ "backup") | nindent 12 }}
        spec:
          {{- include "kvstore.jobPod" $ | nindent 10 }}
          containers:
            - name: backup
              {{- include "kvstore.jobContainer" (dict "Values" $.Values "Release" $.Release "Chart" $.Chart "tokenSecret" .tokenSecret) | nindent 14 }}
                {{- if .plaintext }}
                - name: KVSTORE_BACKUP_PLAINTEXT
                  value: "true"
                {{- end }}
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
                claimName: {{ include "kvstore.backupClaim" $ | quote }}
            {{- end }}
            {{- include "kvstore.jobVolumes" $ | nindent 12 }}
{{- end }}
{{- end }}
{{- end }}
