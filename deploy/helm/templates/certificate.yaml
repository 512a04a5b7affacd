{{- if .Values.certManager.enabled }}
{{- $full := include "kvstore.fullname" . }}
{{- $domain := include "kvstore.domain" . }}
# Members dial each other, so the certificate must allow both server and client authentication.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $full | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
spec:
  secretName: {{ printf "%s-tls" $full | quote }}
  duration: {{ .Values.certManager.duration | quote }}
  renewBefore: {{ .Values.certManager.renewBefore | quote }}
  commonName: {{ $full | quote }}
  usages: [server auth, client auth]
  dnsNames:
    - {{ printf "*.%s" $domain | quote }}
    - {{ $full | quote }}
    - {{ printf "%s.%s" $full .Release.Namespace | quote }}
    - {{ printf "%s.%s.svc" $full .Release.Namespace | quote }}
    - {{ printf "%s.%s.svc.%s" $full .Release.Namespace .Values.clusterDomain | quote }}
    {{- if (.Values.readReplicas).count }}
    {{- $read := include "kvstore.readName" . }}
    - {{ printf "*.%s" (include "kvstore.readDomain" .) | quote }}
    - {{ $read | quote }}
    - {{ printf "%s.%s" $read .Release.Namespace | quote }}
    - {{ printf "%s.%s.svc" $read .Release.Namespace | quote }}
    - {{ printf "%s.%s.svc.%s" $read .Release.Namespace .Values.clusterDomain | quote }}
    {{- end }}
    - localhost
  ipAddresses: ["127.0.0.1"]
  issuerRef:
    name: {{ required "certManager.enabled requires certManager.issuerRef.name" .Values.certManager.issuerRef.name | quote }}
    kind: {{ .Values.certManager.issuerRef.kind }}
    group: {{ .Values.certManager.issuerRef.group | quote }}
{{- end }}
