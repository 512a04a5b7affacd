{{- $full := include "kvstore.fullname" . }}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $full | quote }}
  namespace: {{ default $.Release.Namespace .namespace | quote }}
  labels:
    {{- include "kvstore.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- include "kvstore.stringMap" . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "kvstore.selector" $ | nindent 6 }}
      app.kubernetes.io/component: members
  namespaceSelector:
    matchNames: [{{ $.Release.Namespace | quote }}]
  endpoints:
    - port: metrics
      interval: {{ .interval | quote }}
      {{- with .scrapeTimeout }}
      scrapeTimeout: {{ . | quote }}
      {{- end }}
      relabelings:
        # Alerts and dashboards, including etcd's own, select jobs whose name contains "etcd".
        - targetLabel: job
          replacement: {{ printf "etcd-%s" $full | quote }}
{{- if ($.Values.gateway).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ printf "%s-gateway" $full | quote }}
  namespace: {{ default $.Release.Namespace .namespace | quote }}
  labels:
    {{- include "kvstore.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- include "kvstore.stringMap" . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "kvstore.gatewaySelector" $ | nindent 6 }}
  namespaceSelector:
    matchNames: [{{ $.Release.Namespace | quote }}]
  endpoints:
    - port: metrics
      interval: {{ .interval | quote }}
      {{- with .scrapeTimeout }}
      scrapeTimeout: {{ . | quote }}
      {{- end }}
      # Otherwise the target's `service` label would replace the name of the proxied service.
      honorLabels: true
      relabelings:
        # The gateway's alerts select this job.
        - targetLabel: job
          replacement: kvstore-gateway
        # Releases in one namespace share that job, so this keeps their alerts apart.
        - targetLabel: kvstore_release
          replacement: {{ $full | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if and .enabled .etcdAlerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ printf "%s-etcd" $full | quote }}
  namespace: {{ default $.Release.Namespace .namespace | quote }}
  labels:
    {{- include "kvstore.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- include "kvstore.stringMap" . | nindent 4 }}
    {{- end }}
spec:
  {{- $.Files.Get "files/etcd-alerts.yaml" | nindent 2 }}
{{- end }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $full | quote }}
  namespace: {{ default $.Release.Namespace .namespace | quote }}
  labels:
    {{- include "kvstore.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- include "kvstore.stringMap" . | nindent 4 }}
    {{- end }}
spec:
  {{- $.Files.Get "files/alerts.yaml" | nindent 2 }}
  {{- if ($.Values.gateway).enabled }}
  {{- ($.Files.Get "files/gateway-alerts.yaml" | fromYaml).groups | toYaml | nindent 2 }}
  {{- end }}
  {{- if $.Values.disasterRecovery.enabled }}
  # The job exits before Prometheus can scrape it, so use its last success time from kube-state-metrics.
  - name: kvstore-backup-job
    rules:
    - alert: KvstoreBackupJobOld
      expr: |
        {{- $cronJob := printf "{namespace=%q, cronjob=%q}" $.Release.Namespace (printf "%s-backup" $full) }}
        time() - (
          kube_cronjob_status_last_successful_time{{ $cronJob }}
            or kube_cronjob_created{{ $cronJob }}
        ) > 90000
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: {{ printf "CronJob %s-backup has not succeeded for a day." $full | quote }}
        description: If the disks fail, all writes since the last backup are lost.
        runbook_url: docs/runbooks/backups.md#kvstorebackupold
  {{- end }}
{{- end }}
{{- end }}
