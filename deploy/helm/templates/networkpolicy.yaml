{{- if .Values.networkPolicy.enabled }}
# Without TLS, any process that can reach the peer port can impersonate a member.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "kvstore.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
spec:
  podSelector:
    {{- include "kvstore.memberPods" . | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: peer
      from:
        - podSelector:
            {{- include "kvstore.memberPods" . | nindent 12 }}
    - ports:
        - port: metrics
    - ports:
        - port: client
      {{- if not .Values.networkPolicy.allowExternal }}
      from:
        - podSelector:
            matchLabels:
              {{- include "kvstore.selector" . | nindent 14 }}
        - podSelector:
            matchLabels:
              {{ printf "%s-client" (include "kvstore.fullname" .) | quote }}: "true"
      {{- end }}
{{- end }}
