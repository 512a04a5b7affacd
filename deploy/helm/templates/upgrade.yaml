{{- /* Rejects an upgrade that the running cluster cannot follow, before any object changes. */ -}}
{{- if .Release.IsUpgrade }}
{{- $name := include "kvstore.fullname" . }}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace }}
{{- $live := include "kvstore.live" . | fromJson }}
{{- $context := dict "root" . "name" $name "kubectl" $kubectl "live" $live }}
{{- /* Problems in $blocking disappear once they are fixed. The chart cannot see whether the steps in $manual are done. */}}
{{- $blocking := "" }}
{{- $manual := "" }}
{{- $versions := list $live.generation }}
{{- if $live }}
  {{- $_ := set $live "rootSecret" (include "kvstore.liveRootSecret" $context) }}
  {{- $next := include (print .Template.BasePath "/statefulset.yaml") . | fromYaml }}
  {{- $_ = set $context "next" (include "kvstore.describe" $next | fromJson) }}
  {{- $_ = set $context "cli" (printf "%s exec -it %s-0 -- kvstore%s" $kubectl $name (ternary "" " --user=root" (empty $live.rootSecret))) }}
  {{- $read := include "kvstore.lookup" (list . "apps/v1" "StatefulSet" (include "kvstore.readName" .)) | fromJson }}
  {{- $_ = set $context "liveRead" (dict "members" 0) }}
  {{- if $read }}
    {{- $_ = set $context "liveRead" (include "kvstore.describe" $read | fromJson) }}
    {{- $versions = append $versions $read.metadata.generation }}
  {{- end }}
  {{- range list "release" "replay" "founders" "volumes" "backupVolume" "readReplicaChanges" }}
    {{- $blocking = print $blocking (include (print "kvstore.check." .) $context) }}
  {{- end }}
  {{- range list "scaleDown" "scaleUp" "readReplicaCount" "peers" "rootPassword" "encryption" "survivor" }}
    {{- $manual = print $manual (include (print "kvstore.check." .) $context) }}
  {{- end }}
  {{- with include "kvstore.check.unready" $context }}
    {{- $manual = print $manual . }}
    {{- /* The confirmed upgrade may leave the StatefulSet, and so its generation, unchanged. */}}
    {{- $versions = append $versions $.Release.Revision }}
  {{- end }}
  {{- if and $manual $live.rootSecret }}
    {{- /* A new password does not change the StatefulSet's generation. */}}
    {{- $secret := include "kvstore.lookup" (list . "v1" "Secret" (dir $live.rootSecret)) | fromJson }}
    {{- $versions = concat $versions (list $live.rootSecret (dig "metadata" "resourceVersion" "" $secret)) }}
  {{- end }}
{{- else }}
  {{- $manual = include "kvstore.check.rename" $context }}
{{- end }}
{{- /* The token is tied to this change and to the live objects, so --reuse-values cannot confirm a later upgrade. */}}
{{- $token := print $manual (toJson $versions) | sha256sum | trunc 8 | print "done-" }}
{{- if $blocking }}
  {{- fail (print "upgrade rejected; nothing was changed.\n" $blocking $manual) }}
{{- else if and $manual (ne (default "" .Values.confirmUpgrade) $token) }}
  {{- fail (print "upgrade rejected; nothing was changed.\n" $manual "\nWhen the steps before the upgrade are done, repeat it with --set confirmUpgrade=" $token "\n(In a parent chart, prefix the value with the name of the dependency.)") }}
{{- end }}
{{- if and $live (not (include "kvstore.recovery" .)) }}
  {{- $members := min $live.members $context.next.members }}
  {{- /* The operator has confirmed that the running release's password is out of date. */}}
  {{- $isNewPassword := include "kvstore.check.rootPassword" $context }}
  {{- /* Fewer than three members have no quorum to protect. Unready ones were confirmed above. */}}
  {{- $checksQuorum := and .Values.replicaCount (ge $members 3) (ge (int $live.ready) $members) (not $isNewPassword) }}
  {{- $steps := include "kvstore.upgradeSteps" $context }}
  {{- if or $checksQuorum $steps }}
    {{- $login := ternary $live.rootSecret "" (empty $isNewPassword) }}
    {{- include "kvstore.upgradeCheckJob" (merge (dict "members" $members "checksQuorum" $checksQuorum "steps" $steps "login" $login) $context) }}
  {{- end }}
{{- end }}
{{- end }}
