{{/* The variables that the chart sets in a member's container. */}}
{{- define "kvstore.memberEnv" -}}
{{- $isRead := .isRead }}
{{- $domain := .domain }}
{{- $state := .state }}
{{- $needsPassword := .needsPassword }}
{{- with .root }}
{{- $v := .Values }}
{{- $full := include "kvstore.fullname" . }}
{{- $clientSecret := include "kvstore.certificate" (dict "root" . "side" "client") }}
{{- $peerSecret := include "kvstore.certificate" (dict "root" . "side" "peer") }}
{{- $keySecret := ($v.encryption).existingSecret }}
- name: KVSTORE_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: KVSTORE_DATA_DIR
  value: /var/lib/kvstore
- name: KVSTORE_LISTEN_CLIENT_URLS
  value: {{ include "kvstore.clientScheme" . }}://0.0.0.0:{{ $v.containerPorts.client }}
- name: KVSTORE_ADVERTISE_CLIENT_URLS
  value: {{ printf "%s://$(KVSTORE_NAME).%s:%d" (include "kvstore.clientScheme" .) $domain (int $v.containerPorts.client) | quote }}
- name: KVSTORE_LISTEN_PEER_URLS
  value: {{ include "kvstore.peerScheme" . }}://0.0.0.0:{{ $v.containerPorts.peer }}
- name: KVSTORE_INITIAL_ADVERTISE_PEER_URLS
  value: {{ include (ternary "kvstore.readPeerUrl" "kvstore.peerUrl" $isRead) (dict "root" . "name" "$(KVSTORE_NAME)") | quote }}
# For probes and Prometheus. This port has no TLS and exposes no keys or values.
- name: KVSTORE_LISTEN_METRICS_URLS
  value: http://0.0.0.0:{{ $v.containerPorts.metrics }}
- name: KVSTORE_INITIAL_CLUSTER
  value: {{ include "kvstore.founders" . | quote }}
- name: KVSTORE_INITIAL_CLUSTER_STATE
  value: {{ $state }}
- name: KVSTORE_INITIAL_CLUSTER_TOKEN
  value: {{ $v.initialClusterToken | quote }}
{{- if $needsPassword }}
# A new cluster rejects anonymous clients from its first request. An existing one ignores this.
- name: KVSTORE_INITIAL_ROOT_PASSWORD_FILE
  value: /etc/kvstore/root/password
{{- end }}
{{- if $keySecret }}
- name: KVSTORE_ENCRYPTION_KEY_FILE
  value: /etc/kvstore/encryption/encryption.key
{{- end }}
- name: KVSTORE_REPLACE_DAMAGED_MEMBER
  value: {{ $v.replaceDamagedMember | quote }}
- name: KVSTORE_LOG_LEVEL
  value: {{ $v.logLevel | quote }}
{{- with $v.autoCompactionMode }}
- name: KVSTORE_AUTO_COMPACTION_MODE
  value: {{ . | quote }}
{{- end }}
{{- with $v.autoCompactionRetention }}
- name: KVSTORE_AUTO_COMPACTION_RETENTION
  value: {{ include "kvstore.string" . }}
{{- end }}
{{- if kindIs "bool" $v.autoCompactionNearQuota }}
- name: KVSTORE_AUTO_COMPACTION_NEAR_QUOTA
  value: {{ $v.autoCompactionNearQuota | quote }}
{{- end }}
{{- if $v.auth.client.useAutoTLS }}
- name: KVSTORE_AUTO_TLS
  value: "true"
{{- end }}
{{- if $clientSecret }}
- name: KVSTORE_CERT_FILE
  value: {{ printf "/etc/kvstore/client/%s" $v.auth.client.certFilename | quote }}
- name: KVSTORE_KEY_FILE
  value: {{ printf "/etc/kvstore/client/%s" $v.auth.client.certKeyFilename | quote }}
{{- if $v.auth.client.enableAuthentication }}
- name: KVSTORE_TRUSTED_CA_FILE
  value: {{ printf "/etc/kvstore/client/%s" $v.auth.client.caFilename | quote }}
- name: KVSTORE_CLIENT_CERT_AUTH
  value: "true"
{{- end }}
{{- end }}
{{- if $v.auth.peer.useAutoTLS }}
- name: KVSTORE_PEER_AUTO_TLS
  value: "true"
{{- end }}
{{- if $peerSecret }}
- name: KVSTORE_PEER_CERT_FILE
  value: {{ printf "/etc/kvstore/peer/%s" $v.auth.peer.certFilename | quote }}
- name: KVSTORE_PEER_KEY_FILE
  value: {{ printf "/etc/kvstore/peer/%s" $v.auth.peer.certKeyFilename | quote }}
- name: KVSTORE_PEER_TRUSTED_CA_FILE
  value: {{ printf "/etc/kvstore/peer/%s" $v.auth.peer.caFilename | quote }}
{{- if and $v.certManager.enabled (not $v.auth.peer.existingSecret) }}
# The issuer may also sign certificates for other workloads.
- name: KVSTORE_PEER_CERT_ALLOWED_CN
  value: {{ $full | quote }}
{{- end }}
{{- if $v.auth.peer.enableAuthentication }}
- name: KVSTORE_PEER_CLIENT_CERT_AUTH
  value: "true"
{{- end }}
{{- end }}
{{- include "kvstore.clientEnv" (dict "root" . "host" (printf "$(KVSTORE_NAME).%s" $domain) "port" $v.containerPorts.client) | nindent 0 }}
{{- end }}
{{- end -}}

{{/* The chart's variables, followed by the user's. Only the last one of each name stays, because server-side apply
rejects duplicates. A value can refer only to earlier variables, so KVSTORE_NAME is always the first. */}}
{{- define "kvstore.mergedEnv" -}}
{{- $names := list -}}
{{- $variables := dict -}}
{{- range concat (first .) (last . | default (list)) -}}
  {{- $variable := omit . "value" -}}
  {{- if not (kindIs "invalid" .value) -}}
    {{- $_ := set $variable "value" (ternary .value (toJson .value) (kindIs "string" .value)) -}}
  {{- end -}}
  {{- $_ := set $variables .name $variable -}}
  {{- $names = append (without $names .name) .name -}}
{{- end -}}
{{- $merged := list -}}
{{- range prepend (without $names "KVSTORE_NAME") "KVSTORE_NAME" -}}
  {{- $merged = append $merged (get $variables .) -}}
{{- end -}}
{{- toYaml $merged -}}
{{- end -}}
