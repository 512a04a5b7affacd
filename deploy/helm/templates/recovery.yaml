{{- /*
While a `recovery` value is set, the StatefulSets have no pods, and hooks run `kvstore recover`:

  1. verify   reads the backup, before the members stop
  2. seed     creates the new cluster on one member's volume, from the backup or from its own data
  3. record   adds the recovery's identity to a ConfigMap
  4. join     archives the data on each other volume, so that its member joins the new cluster

Members start only once the values are cleared. Until then, the recovery can be retried. Afterward
it never runs again, because each volume has these files:

  recoveries/IDENTITY   written before the data changes; a starting member also copies the ConfigMap's
  recoveries/current    the identity that may be retried, then also "done"; a starting member deletes it

The files protect the data. kvstore.check.replay and recovery-guard.yaml keep the members running.
*/ -}}

{{/* The job of one `step`. Takes `root`, `args`, `keepsLog`, and the `pod` whose volume it mounts, if any. */}}
{{- define "kvstore.recoveryJob" -}}
{{- $root := .root -}}
{{- $v := $root.Values -}}
{{- $readsData := ne .step "join" -}}
{{- $readsBackup := and $readsData $v.recovery.backup -}}
{{- $readsVolume := and $readsBackup (not (contains "://" (include "kvstore.recoveryBackup" $root))) -}}
{{- $identitySecret := and $readsBackup $v.recovery.identitySecret -}}
{{- $keySecret := and $readsData ($v.encryption).existingSecret -}}
{{- $pod := include "kvstore.jobPod" $root | fromYaml -}}
{{- $_ := set $pod "restartPolicy" "Never" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ printf "%s-recovery" (default (include "kvstore.fullname" $root) .pod) | quote }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" $root | nindent 4 }}
    app.kubernetes.io/component: recovery
  annotations:
    helm.sh/hook: {{ eq .step "verify" | ternary "pre-upgrade" "post-upgrade" }}
    helm.sh/hook-weight: {{ eq .step "join" | ternary 2 0 | quote }}
    helm.sh/hook-delete-policy: before-hook-creation{{ if not .keepsLog }},hook-succeeded{{ end }}
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
    {{- include "kvstore.argoStep" (list $root .step) | nindent 4 }}
spec:
  backoffLimit: 0
  # Kubernetes does not delete a claim while even a finished pod refers to it.
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      labels:
        {{- include "kvstore.jobLabels" (list $root "recovery") | nindent 8 }}
    spec:
      {{- /* The volume decides where the job runs. */}}
      {{- omit $pod "topologySpreadConstraints" | toYaml | nindent 6 }}
      containers:
        - name: {{ .step }}
          {{- include "kvstore.container" $root | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              {{- if .pod }}
              identity={{ include "kvstore.recovery" $root }}
              # A job can stay pending until long after its upgrade has timed out.
              if [ "$RECOVERY" != $identity ]; then
                echo "This recovery was canceled; nothing was changed." >&2
                exit 1
              fi
              # Wait for the member to stop. If it does not, kvstore reports the lock.
              lock=/var/lib/kvstore/member/wal/lock
              [ ! -e $lock ] || flock --wait {{ add 60 $v.terminationGracePeriodSeconds }} $lock true || true
              records=/var/lib/kvstore/recoveries
              current=$(cat $records/current 2>/dev/null || true)
              if [ "$current" = "$identity done" ]; then
                echo "This volume is already recovered; nothing was changed."
                exit 0
              elif [ "$current" != $identity ] && [ -e $records/$identity ]; then
                echo "$REPLAY_ERROR" >&2
                exit 1
              fi
              mkdir -p $records
              echo $identity >$records/current
              touch $records/$identity
              sync $records/* $records /var/lib/kvstore
              kvstore recover --yes "$@"
              echo "$identity done" >$records/current
              sync $records/current
              {{- else }}
              {{- if $readsVolume }}
              if [ ! -f "$BACKUP" ]; then
                echo "$BACKUP does not exist. Set recovery.backup to one of these:" >&2
                ls -I lost+found /backups >&2
                exit 1
              fi
              {{- end }}
              exec kvstore recover --yes "$@"
              {{- end }}
            - sh
          args:
            {{- toYaml .args | nindent 12 }}
            {{- if $identitySecret }}
            - --identity=/etc/kvstore/identity/identity
            {{- end }}
            {{- if $keySecret }}
            - --encryption-key-file=/etc/kvstore/encryption/encryption.key
            {{- end }}
          env:
            {{- include "kvstore.stateEnv" (list $root "recovery") | nindent 12 }}
            - name: REPLAY_ERROR
              value: {{ include "kvstore.replayError" $root | quote }}
            {{- if $readsBackup }}
            - name: BACKUP
              value: {{ include "kvstore.recoveryBackup" $root | quote }}
            {{- end }}
          {{- with and $readsBackup $v.disasterRecovery.credentialsSecret }}
          envFrom:
            - secretRef:
                name: {{ . | quote }}
          {{- end }}
          resources:
            {{- if eq .step "seed" }}
            {{- toYaml $v.resources | nindent 12 }}
            {{- else }}
            {{- /* The members may still hold their share of the nodes. */}}
            requests:
              cpu: 100m
              memory: 128Mi
            {{- with ($v.resources).limits }}
            limits:
              {{- toYaml . | nindent 14 }}
            {{- end }}
            {{- end }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: data, mountPath: /var/lib/kvstore}
            {{- if $readsVolume }}
            - {name: backups, mountPath: /backups, readOnly: true}
            {{- end }}
            {{- if $identitySecret }}
            - {name: identity, mountPath: /etc/kvstore/identity, readOnly: true}
            {{- end }}
            {{- if $keySecret }}
            - {name: encryption-key, mountPath: /etc/kvstore/encryption, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: data
          {{- if .pod }}
          persistentVolumeClaim: {claimName: {{ printf "data-%s" .pod | quote }}}
          {{- else }}
          emptyDir: {}
          {{- end }}
        {{- if $readsVolume }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ include "kvstore.backupClaim" $root | quote }}}
        {{- end }}
        {{- with $identitySecret }}
        - name: identity
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
        {{- with $keySecret }}
        - name: encryption-key
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
{{- end -}}

{{/* The URL or path of recovery.backup. */}}
{{- define "kvstore.recoveryBackup" -}}
{{- $backup := .Values.recovery.backup -}}
{{- if contains "://" $backup -}}
  {{- $backup -}}
{{- else -}}
  {{- default "/backups" .Values.disasterRecovery.destination | trimSuffix "/" }}/{{ trimPrefix "/backups/" $backup -}}
{{- end -}}
{{- end -}}

{{/* Takes (list ROOT CLAIM), and is empty unless the claim is known to be missing. */}}
{{- define "kvstore.lacksClaim" -}}
{{- $canLookUp := include "kvstore.live" (first .) | fromJson -}}
{{- if and $canLookUp (not (include "kvstore.lookup" (list (first .) "v1" "PersistentVolumeClaim" (last .)) | fromJson)) }}true{{ end -}}
{{- end -}}

{{- if include "kvstore.recovery" . }}
{{- $v := .Values }}
{{- if not (and $v.persistence.enabled $v.replicaCount) }}
  {{- fail "a recovery needs persistence.enabled, and the number of members in replicaCount; it stops them itself" }}
{{- end }}
{{- $voters := list }}
{{- range until (int $v.replicaCount) }}
  {{- $voters = append $voters (printf "%s-%d" (include "kvstore.fullname" $) .) }}
{{- end }}
{{- $seed := include "kvstore.recoverySeed" . }}
{{- if or (not (has $seed $voters)) (include "kvstore.lacksClaim" (list . (print "data-" $seed))) }}
  {{- fail (printf "cannot recover on %s: set recovery.member to one of %s that has a volume" $seed (join ", " $voters)) }}
{{- end }}

{{- $members := print "--initial-cluster=" (include "kvstore.voters" .) }}
{{- $args := list "/var/lib/kvstore" "--keep-members" $members }}
{{- if $v.recovery.backup }}
  {{- $claim := include "kvstore.backupClaim" . }}
  {{- if and (not (contains "://" (include "kvstore.recoveryBackup" .))) (include "kvstore.lacksClaim" (list . $claim)) }}
    {{- fail (printf "the backup volume %s does not exist: set disasterRecovery.pvc.existingClaim, or give a URL in recovery.backup" $claim) }}
  {{- end }}
  {{- $args = list "--from-backup=$(BACKUP)" "--data-dir=/var/lib/kvstore" (print "--name=" $seed) $members }}
  {{- if $v.recovery.restoreAccess }}{{ $args = append $args "--restore-access" }}{{ end }}
  {{- include "kvstore.recoveryJob" (dict "root" . "step" "verify" "args" (append $args "--dry-run")) }}
{{- end }}
{{- /* This log names the affected tokens. Helm prints it, but Argo CD, which has no `lookup`, does not. */}}
{{- $keepsLog := empty (include "kvstore.live" . | fromJson) }}
{{- include "kvstore.recoveryJob" (dict "root" . "step" "seed" "pod" $seed "args" $args "keepsLog" $keepsLog) }}
---
# A hook is not part of a revision, so neither a later upgrade nor a rollback removes this.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kvstore.recoveriesName" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
    {{- include "kvstore.argoStep" (list . "record") | nindent 4 }}
data:
  recoveries: {{ append (include "kvstore.pastRecoveries" . | splitList " ") (include "kvstore.recovery" .) | compact | uniq | join " " | quote }}

{{- /* The other pods, each with the values that schedule it. */}}
{{- $others := dict }}
{{- range without $voters $seed }}{{ $_ := set $others . $ }}{{ end }}
{{- range until (int ($v.readReplicas).count) }}
  {{- $root := dict "Values" (include "kvstore.readValues" $ | fromJson) "Release" $.Release "Chart" $.Chart }}
  {{- $_ := set $others (printf "%s-%d" (include "kvstore.readName" $) .) $root }}
{{- end }}
{{- $args = list (print "--join=" (include "kvstore.peerUrl" (dict "root" . "name" $seed))) "--data-dir=/var/lib/kvstore" }}
{{- range $pod, $root := $others }}
  {{- /* A pod with a new volume joins without help. */}}
  {{- if not (include "kvstore.lacksClaim" (list $ (print "data-" $pod))) }}
    {{- include "kvstore.recoveryJob" (dict "root" $root "step" "join" "pod" $pod "args" $args) }}
  {{- end }}
{{- end }}
{{- end }}
