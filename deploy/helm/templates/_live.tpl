{{/* The properties of a StatefulSet that an upgrade must respect, as JSON. They are read from the pod
template where possible, because earlier versions of the chart wrote no annotations. */}}
{{- define "kvstore.describe" -}}
{{- $pod := .spec.template.spec -}}
{{- $env := dict -}}
{{- $tag := "" -}}
{{- range $pod.containers -}}
  {{- if eq .name "kvstore" -}}
    {{- $tag = regexFind ":[^:/]+$" (.image | splitList "@" | first) | trimPrefix ":" | trimPrefix "v" -}}
    {{- range .env }}{{ $_ := set $env .name (default "" .value) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- $peerSecret := "" -}}
{{- $keySecret := "" -}}
{{- range $pod.volumes -}}
  {{- if eq .name "encryption-key" }}{{ $keySecret = dig "secret" "secretName" "" . }}{{ end -}}
  {{- if eq .name "peer-certificate" }}{{ $peerSecret = dig "secret" "secretName" "" . }}{{ end -}}
{{- end -}}
{{- $version := "^(0|[1-9][0-9]{0,8})([.](0|[1-9][0-9]{0,8})){2}" -}}
{{- $chartVersion := dig "metadata" "labels" "app.kubernetes.io/version" "" . | regexFind $version -}}
{{- $annotations := default (dict) .metadata.annotations -}}
{{- $founders := get $env "KVSTORE_INITIAL_CLUSTER" | splitList "," | len -}}
{{- dict
  "generation" .metadata.generation
  "chartVersion" $chartVersion
  "version" (regexFind $version $tag | default $chartVersion)
  "pods" (max (int .spec.replicas) (dig "status" "replicas" 0 . | int))
  "ready" (dig "status" "readyReplicas" 0 .)
  "members" (max (int .spec.replicas) (get $annotations "kvstore/members" | int) | default $founders)
  "founders" $founders
  "state" (get $env "KVSTORE_INITIAL_CLUSTER_STATE")
  "peerUrl" (get $env "KVSTORE_INITIAL_ADVERTISE_PEER_URLS")
  "peerTrust" (list $peerSecret (pick $env "KVSTORE_PEER_AUTO_TLS" "KVSTORE_PEER_TRUSTED_CA_FILE" "KVSTORE_PEER_CERT_ALLOWED_CN"))
  "rootSecret" (get $annotations "kvstore/root-password-secret")
  "keySecret" $keySecret
  "annotated" (hasKey $annotations "kvstore/members")
  "claim" (default (list (dict)) .spec.volumeClaimTemplates | first)
  | toJson -}}
{{- end -}}

{{/* The oldest release that can run beside this one. */}}
{{- define "kvstore.previousVersion" -}}
0.14.0
{{- end -}}

{{/* kvstore.describe of the running StatefulSet; {} if there is none, or if it cannot be looked up. */}}
{{- define "kvstore.live" -}}
{{- with include "kvstore.lookup" (list . "apps/v1" "StatefulSet" (include "kvstore.fullname" .)) | fromJson -}}
  {{- include "kvstore.describe" . -}}
{{- else -}}
  {}
{{- end -}}
{{- end -}}

{{/* A key of the running release's ConfigMap from state.yaml. Takes (list ROOT KEY). */}}
{{- define "kvstore.liveState" -}}
{{- include "kvstore.lookup" (list (first .) "v1" "ConfigMap" (include "kvstore.stateName" (first .))) | fromJson | dig "data" (last .) "" -}}
{{- end -}}

{{/* Empty unless a lookup shows that the cluster has formed. Without persistent volumes there is no data
to wait for, so such a release may start over. */}}
{{- define "kvstore.isFormed" -}}
{{- $live := include "kvstore.live" . | fromJson -}}
{{- $recorded := or (include "kvstore.liveState" (list . "formed")) (include "kvstore.liveState" (list . "observed")) -}}
{{- if and .Values.persistence.enabled (or $recorded $live.ready (and $live (include "kvstore.recovery" .))) }}true{{ end -}}
{{- end -}}

{{/* Empty unless the formation has yet to be recorded. */}}
{{- define "kvstore.awaitsFormation" -}}
{{- if and .Values.persistence.enabled (include "kvstore.isRunning" .) (not (include "kvstore.isFormed" .)) (eq (include "kvstore.clusterState" .) "new") }}true{{ end -}}
{{- end -}}

{{/* initialClusterState, or "existing" where founders with empty volumes could form a second cluster:
founders that return after a scale-down, and the sole founder of a cluster that has grown. */}}
{{- define "kvstore.clusterState" -}}
{{- $live := include "kvstore.live" . | fromJson -}}
{{- $replicas := int .Values.replicaCount -}}
{{- $founders := int .Values.initialReplicaCount -}}
{{- $grows := and $live (gt $replicas (int $live.members)) -}}
{{- $foundersReturn := and $grows (lt (int $live.members) $founders) -}}
{{- /* An upgrade that repairs a failed installation must still be able to bootstrap the cluster. */ -}}
{{- $founded := or (not $live) $grows $live.ready (eq $live.state "existing") -}}
{{- $outgrown := and .Release.IsUpgrade $founded (eq $founders 1) (gt (int (default $live.members $replicas)) 1) -}}
{{- if or $foundersReturn $outgrown }}existing{{ else }}{{ .Values.initialClusterState }}{{ end -}}
{{- end -}}

{{/* NAME/KEY of the Secret with the running release's root password; empty if it has none. */}}
{{- define "kvstore.liveRootSecret" -}}
{{- $full := include "kvstore.fullname" .root -}}
{{- $reference := default "" .live.rootSecret -}}
{{- if not .live.annotated -}}
  {{- $secret := include "kvstore.lookup" (list .root "v1" "Secret" (printf "%s-root" $full)) | fromJson -}}
  {{- if eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" $secret) .root.Release.Name -}}
    {{- range $key, $_ := $secret.data }}{{ $reference = printf "%s-root/%s" $full $key }}{{ end -}}
  {{- end -}}
  {{- $backup := include "kvstore.lookup" (list .root "batch/v1" "CronJob" (printf "%s-backup" $full)) | fromJson -}}
  {{- range dig "spec" "jobTemplate" "spec" "template" "spec" "containers" (list) $backup -}}
    {{- range .env -}}
      {{- if eq .name "KVSTORE_PASSWORD" -}}
        {{- with dig "valueFrom" "secretKeyRef" (dict) . }}{{ $reference = printf "%s/%s" .name .key }}{{ end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $reference -}}
{{- end -}}

{{/* The base64 value at `reference`, which is NAME/KEY of a Secret; empty if it does not exist. */}}
{{- define "kvstore.secretValue" -}}
{{- include "kvstore.lookup" (list .root "v1" "Secret" (dir .reference)) | fromJson | dig "data" (base .reference) "" -}}
{{- end -}}

{{/* A quantity in bytes. The API server rewrites quantities, such as 1.5Gi to 1536Mi. */}}
{{- define "kvstore.bytes" -}}
{{- $units := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "m" 1e-3 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit | default 1) | ceil | int64 -}}
{{- end -}}
