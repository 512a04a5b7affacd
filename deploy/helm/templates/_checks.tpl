{{/* The checks of upgrade.yaml. Each prints the problem and its manual steps, or nothing. Each takes `root`,
`live` and `next` (kvstore.describe before and after), `name`, `kubectl`, and `cli`, which runs kvstore in a pod. */}}

{{- define "kvstore.check.founders" -}}
{{- if and (ne (int .live.founders) (int .next.founders)) (ne .root.Values.initialClusterState "existing") }}
initialReplicaCount would change from {{ .live.founders }} to {{ .next.founders }}, so pods with empty volumes could bootstrap a second cluster.
  Repeat the upgrade with --set initialReplicaCount={{ .live.founders }}. Only replicaCount changes the number of members.
{{ end -}}
{{- end -}}

{{/* With podManagementPolicy: Parallel, a rolling update ignores unready pods with lower numbers. A cluster
without a ready member has no quorum to lose, and members that a scale-down has removed need not be ready. */}}
{{- define "kvstore.check.unready" -}}
{{- if and .live.ready (include "kvstore.isRunning" .root) (lt (int .live.ready) (min .live.members .next.members)) }}
Only {{ .live.ready }} of {{ .live.members }} members are ready. Kubernetes could stop another one for this upgrade, which can cost the cluster its quorum.
  1. Find the pods that are not ready: {{ .kubectl }} get pods -l app.kubernetes.io/instance={{ .root.Release.Name }},app.kubernetes.io/component=member
  2. Repair them or wait for them; the upgrade then passes this check. Confirm it only if it is itself the repair.
{{ end -}}
{{- end -}}

{{- define "kvstore.check.survivor" -}}
{{- $recovery := default (dict) .root.Values.recovery -}}
{{- if and $recovery.member (not $recovery.backup) (gt (mul 2 .live.ready) (int .live.members)) }}
{{ .live.ready }} of {{ .live.members }} members are ready, so the cluster has a quorum. A recovery would drop the writes that {{ $recovery.member }} lacks.
  Check the cluster: {{ .cli }} doctor
  To replace a lost member, delete its volume and its pod instead.
{{ end -}}
{{- end -}}

{{/* A recovery can be retried until its values are cleared. */}}
{{- define "kvstore.check.replay" -}}
{{- $identity := include "kvstore.recovery" .root -}}
{{- $hasRun := has $identity (include "kvstore.pastRecoveries" .root | splitList " " | compact) -}}
{{- if and $hasRun (ne $identity (include "kvstore.liveState" (list .root "recovery"))) }}
{{ include "kvstore.replayError" .root }}
  After a failed upgrade, --reuse-values takes the values of the last successful one.
{{ end -}}
{{- end -}}

{{/* A release runs beside the previous one only. A recovery needs its chart's records, which prevent a replay. */}}
{{- define "kvstore.check.release" -}}
{{- $previous := include "kvstore.previousVersion" . -}}
{{- $older := "" -}}
{{- $isNewer := false -}}
{{- range list .live.version .next.version | compact -}}
  {{- if semverCompare (print "<" $previous) . }}{{ $older = . }}{{ end -}}
  {{- if semverCompare (print ">" $previous) . }}{{ $isNewer = true }}{{ end -}}
{{- end -}}
{{- if include "kvstore.recovery" .root -}}
{{- if and .live.chartVersion (semverCompare (print "<" $previous) .live.chartVersion) }}
These values request a recovery, but the release has chart {{ .live.chartVersion }}. Run the recovery with that chart, or clear its values.
{{ end -}}
{{- else if and $older $isNewer .root.Values.replicaCount .live.pods (gt (add .live.members .liveRead.members) 1) }}
The members would change from {{ .live.version }} to {{ .next.version }} one at a time, but {{ $older }} cannot run beside a release after {{ $previous }}.
  Go through {{ $previous }} first, with its chart. Or take a backup, and restart all members together:
  1. Repeat the upgrade with --set replicaCount=0
  2. Wait until they have stopped: {{ .kubectl }} wait --for=delete pod --timeout=5m -l 'app.kubernetes.io/instance={{ .root.Release.Name }},app.kubernetes.io/component in (member,read-replica)'
  3. Repeat the upgrade with --set replicaCount={{ .root.Values.replicaCount }}
{{ end -}}
{{- end -}}

{{/* A removed member exits while the Service still routes to it, so its pod goes first if the quorum allows. */}}
{{- define "kvstore.check.scaleDown" -}}
{{- if lt (int .next.members) (int .live.members) }}
{{- $claims := list }}
replicaCount would drop from {{ .live.members }} to {{ .next.members }}. Deleted pods remain voting members, which can cost the cluster its quorum.
  1. Find the member IDs: {{ .cli }} member list
  {{- if gt (mul 2 .next.members) (int .live.members) }}
  2. Confirm the upgrade, changing only replicaCount. Right after it, remove these members:
  {{- else }}
  2. The remaining pods are not a majority, so remove these members BEFORE the upgrade, one at a time:
  {{- end }}
  {{- range untilStep (int .next.members) (int .live.members) 1 | reverse }}
  {{- $claims = append $claims (printf "data-%s-%d" $.name .) }}
       {{ $.cli }} member remove ID_OF_{{ $.name }}-{{ . }}
  {{- end }}
  {{- if .live.claim }}
  3. Finally, delete their volumes: {{ .kubectl }} delete pvc {{ join " " $claims }}
  {{- end }}
{{ end -}}
{{- end -}}

{{- define "kvstore.check.scaleUp" -}}
{{- range untilStep (int .live.members) (int .next.members) 1 -}}
{{- $claim := printf "data-%s-%d" $.name . -}}
{{- if include "kvstore.lookup" (list $.root "v1" "PersistentVolumeClaim" $claim) | fromJson }}
The volume {{ $claim }} is left from an earlier pod. If that member was removed, the new pod cannot join with its data.
  1. Check that {{ $.name }}-{{ . }} is not a member: {{ $.cli }} member list
  2. If it is not, delete the volume: {{ $.kubectl }} delete pvc {{ $claim }}
{{ end -}}
{{- end -}}
{{- end -}}

{{- define "kvstore.check.readReplicaCount" -}}
{{- $name := include "kvstore.readName" .root -}}
{{- $live := int .liveRead.members -}}
{{- $next := int (.root.Values.readReplicas).count -}}
{{- if lt $next $live }}
{{- $claims := list }}
readReplicas.count would drop from {{ $live }} to {{ $next }}. Deleted pods remain members, which blocks new features after upgrades.
  1. Find the member IDs: {{ .cli }} member list
  2. Confirm the upgrade. After it, remove these members:
  {{- range untilStep $next $live 1 }}
  {{- $claims = append $claims (printf "data-%s-%d" $name .) }}
       {{ $.cli }} member remove ID_OF_{{ $name }}-{{ . }}
  {{- end }}
  {{- if .liveRead.claim }}
  3. Finally, delete their volumes: {{ .kubectl }} delete pvc {{ join " " $claims }}
  {{- end }}
{{ end -}}
{{- include "kvstore.check.scaleUp" (merge (dict "name" $name "live" .liveRead "next" (dict "members" $next)) (pick . "root" "cli" "kubectl")) -}}
{{- end -}}

{{- define "kvstore.check.readReplicaChanges" -}}
{{- if and .liveRead.members (.root.Values.readReplicas).count -}}
{{- $live := .liveRead -}}
{{- $next := include "kvstore.describe" (include "kvstore.readStatefulSet" .root | fromYaml) | fromJson -}}
{{- $volumes := include "kvstore.check.volumes" (merge (dict "live" $live "next" $next) (pick . "root" "name" "cli" "kubectl")) -}}
{{- if or $volumes (ne $live.peerUrl $next.peerUrl) }}
The peer URLs or the volumes of the read replicas would change, which they cannot follow.
  Remove them first, in an upgrade that only sets readReplicas.count=0, and add them again afterward.
{{ end -}}
{{- end -}}
{{- end -}}

{{- define "kvstore.check.peers" -}}
{{- $first := printf "%s-0" .name -}}
{{- $url := replace "$(KVSTORE_NAME)" $first .next.peerUrl -}}
{{- $issuerChanges := false -}}
{{- $v := .root.Values -}}
{{- if and $v.certManager.enabled (eq (first .next.peerTrust) (printf "%s-tls" .name)) (.root.Capabilities.APIVersions.Has "cert-manager.io/v1") -}}
  {{- with include "kvstore.lookup" (list .root "cert-manager.io/v1" "Certificate" .name) | fromJson -}}
    {{- $issuerChanges = not (deepEqual .spec.issuerRef $v.certManager.issuerRef) -}}
  {{- end -}}
{{- end -}}
{{- if ne .live.peerUrl .next.peerUrl }}
The peer URL of {{ $first }} would change from {{ replace "$(KVSTORE_NAME)" $first .live.peerUrl }} to {{ $url }}
(auth.peer.secureTransport, containerPorts.peer or clusterDomain). Members would keep dialing the old URLs and lose their quorum.
  {{- if .live.claim }}
  1. Take a backup.
  2. Scale down to one member, in an upgrade that only sets replicaCount=1.
  3. Register its new URL: {{ .cli }} member update ID_OF_{{ $first }} --peer-urls={{ $url }}
  4. Repeat this upgrade with replicaCount=1.
  5. Scale up again, in an upgrade that only sets replicaCount.
  {{- else }}
  This release has no persistent volumes. Install a second release with the new values, and copy the keys with `kvstore make-mirror`.
  {{- end }}
{{ else if and (gt (int .live.members) 1) (or $issuerChanges (not (deepEqual .live.peerTrust .next.peerTrust))) }}
The source of the peer certificates would change (auth.peer or certManager). Restarted members and the others may reject each other.
  If the old and the new certificates have the same CA and Common Name, there is nothing to do. Otherwise:
  {{- if .live.claim }}
  1. Take a backup.
  2. Scale down to one member, in an upgrade that only sets replicaCount=1.
  3. Repeat this upgrade with replicaCount=1.
  4. Scale up again, in an upgrade that only sets replicaCount.
  {{- else }}
  Install a second release with the new values, and copy the keys with `kvstore make-mirror`.
  {{- end }}
{{ end -}}
{{- end -}}

{{- define "kvstore.check.rootPassword" -}}
{{- $rbac := .root.Values.auth.rbac -}}
{{- if and .live.rootSecret (not $rbac.create) }}
auth.rbac.create would be turned off, but authentication would stay enabled, and the chart's jobs would lose root's password.
  Keep the auth.rbac values, or disable authentication first: {{ .cli }} auth disable
{{ else if .live.rootSecret -}}
{{- $old := include "kvstore.secretValue" (dict "root" .root "reference" .live.rootSecret) -}}
{{- $new := b64enc (default "" $rbac.rootPassword) -}}
{{- if $rbac.existingSecret -}}
  {{- $new = include "kvstore.secretValue" (dict "root" .root "reference" .next.rootSecret) -}}
{{- end -}}
{{- if and $old (ne $old $new) }}
Root's password would change in the Secret{{ if not $new }} ({{ .next.rootSecret }} does not exist){{ end }}, but not in the store, so backups and other jobs could no longer log in.
  Set the new password in the store first, logging in with the old one: {{ .cli }} user passwd root
{{ end -}}
{{- if and $rbac.existingSecret (eq (dir .live.rootSecret) $rbac.existingSecret (printf "%s-root" .name)) -}}
{{- $secret := include "kvstore.lookup" (list .root "v1" "Secret" $rbac.existingSecret) | fromJson -}}
{{- $annotations := dig "metadata" "annotations" (dict) $secret -}}
{{- if and (eq (get $annotations "meta.helm.sh/release-name") .root.Release.Name) (eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $secret) (default .root.Chart.Name .root.Values.nameOverride)) (ne (get $annotations "helm.sh/resource-policy") "keep") }}
auth.rbac.existingSecret names the Secret that this chart created, which Helm would delete in this upgrade.
  Keep it: {{ .kubectl }} annotate secret {{ $rbac.existingSecret }} helm.sh/resource-policy=keep
{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "kvstore.check.encryption" -}}
{{- if and .live.keySecret (ne .live.keySecret .next.keySecret) }}
encryption.existingSecret would change, and a member cannot start without the keys of its files.
  {{- if .next.keySecret }}
  Make sure that the Secret {{ .next.keySecret }} has every key of {{ .live.keySecret }}.
  {{- else }}
  1. Add `none` as the first line of encryption.key in the Secret {{ .live.keySecret }}.
  2. Restart the members: {{ .kubectl }} rollout restart statefulset -l app.kubernetes.io/instance={{ .root.Release.Name }}
  3. Wait until no member has old files: {{ .cli }} doctor
  {{- end }}
{{ end -}}
{{- end -}}

{{- define "kvstore.check.volumes" -}}
{{- $orphan := printf "%s delete statefulset %s --cascade=orphan" .kubectl .name -}}
{{- if ne (empty .live.claim) (empty .next.claim) }}
persistence.enabled would change, which would start every member with an empty data directory.
  Keep the value. To change it, install a second release and copy the keys with `kvstore make-mirror`.
{{ else if .live.claim -}}
{{- $old := .live.claim.spec -}}
{{- $new := .next.claim.spec -}}
{{- $growth := sub (include "kvstore.bytes" $new.resources.requests.storage) (include "kvstore.bytes" $old.resources.requests.storage) -}}
{{- if or (lt $growth 0) (not (deepEqual (pick $old "storageClassName" "accessModes") (pick $new "storageClassName" "accessModes"))) }}
persistence.storageClass, accessModes or a smaller size needs new volumes, and Kubernetes cannot change a StatefulSet's volume template.
  {{- if ge (int .live.members) 3 }}
  1. Take a backup, and make sure that replaceDamagedMember is true.
  2. Delete the StatefulSet but not its pods: {{ $orphan }}
  3. Repeat the upgrade, changing only the persistence values.
  4. For one pod N at a time: {{ .kubectl }} delete pvc data-{{ .name }}-N --wait=false; {{ .kubectl }} delete pod {{ .name }}-N
     Continue only when it has a new ID and is no longer a learner: {{ .cli }} member list
  {{- else }}
  Scale up to three members first, so that their volumes can be replaced one at a time. Then repeat this upgrade for the next steps.
  {{- end }}
{{ else if or $growth (not (deepEqual (pick .live.claim.metadata "labels" "annotations") (pick .next.claim.metadata "labels" "annotations"))) }}
persistence.size, labels or annotations would change, and Kubernetes cannot change a StatefulSet's volume template.
  1. Apply the change to the volume of each pod N:
     {{- if $growth }} {{ .kubectl }} patch pvc data-{{ .name }}-N -p '{"spec":{"resources":{"requests":{"storage":"{{ $new.resources.requests.storage }}"}}}}'
     {{- else }} {{ .kubectl }} edit pvc data-{{ .name }}-N
     {{- end }}
  2. Delete the StatefulSet but not its pods: {{ $orphan }}
  3. Repeat the upgrade, changing only the persistence values.
{{ end -}}
{{- end -}}
{{- end -}}

{{- define "kvstore.check.backupVolume" -}}
{{- $backups := .root.Values.disasterRecovery -}}
{{- if and $backups.enabled (not (or $backups.destination $backups.pvc.existingClaim)) -}}
{{- with (include "kvstore.lookup" (list .root "v1" "PersistentVolumeClaim" (printf "%s-backups" .name)) | fromJson).spec -}}
{{- $shrinks := lt (include "kvstore.bytes" $backups.pvc.size | int64) (include "kvstore.bytes" .resources.requests.storage | int64) -}}
{{- if or $shrinks (and $backups.pvc.storageClassName (ne $backups.pvc.storageClassName (default "" .storageClassName))) }}
Kubernetes cannot shrink the volume {{ $.name }}-backups ({{ .resources.requests.storage }}) or change its storage class.
  Keep the disasterRecovery.pvc values, or create another claim and set disasterRecovery.pvc.existingClaim. The old volume is kept.
{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Runs when the release has no StatefulSet under the new name, so it has no `live` and `next`. */}}
{{- define "kvstore.check.rename" -}}
{{- range (include "kvstore.lookup" (list .root "apps/v1" "StatefulSet" "") | fromJson).items -}}
{{- $labels := default (dict) .spec.selector.matchLabels -}}
{{- if and (eq (get $labels "app.kubernetes.io/instance") $.root.Release.Name) (eq (get $labels "app.kubernetes.io/component") "member") (eq (first .spec.template.spec.containers).name "kvstore") }}
This release runs the cluster {{ .metadata.name }}, and the upgrade would create an empty cluster {{ $.name }}.
  Keep nameOverride and fullnameOverride. To rename a cluster, install a second release and copy the keys with `kvstore make-mirror`.
  If a parent chart adds a second cluster on purpose, there is nothing to do.
{{ end -}}
{{- end -}}
{{- end -}}
