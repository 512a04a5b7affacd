{{- /* With --reuse-values, a release of an earlier chart has no readReplicas; the parentheses allow for that. */}}
{{- if (.Values.readReplicas).count }}
{{- $name := include "kvstore.readName" . }}
{{- include "kvstore.readStatefulSet" . }}
---
# Routes clients to any ready read replica.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
spec:
  ports:
    - name: client
      port: {{ .Values.service.ports.client }}
      targetPort: client
  selector:
    {{- include "kvstore.selector" . | nindent 4 }}
    app.kubernetes.io/component: read-replica
---
# Gives each read replica a stable DNS name for peer traffic.
apiVersion: v1
kind: Service
metadata:
  name: {{ printf "%s-headless" $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
    app.kubernetes.io/component: members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    {{- range $port := list "client" "peer" "metrics" }}
    - name: {{ $port }}
      port: {{ index $.Values.containerPorts $port }}
      targetPort: {{ $port }}
    {{- end }}
  selector:
    {{- include "kvstore.selector" . | nindent 4 }}
    app.kubernetes.io/component: read-replica
{{- end }}
