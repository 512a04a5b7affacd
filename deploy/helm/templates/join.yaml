{{- define "kvstore.joinJob" -}}
backoffLimit: 10
template:
  metadata:
    labels:
      {{- include "kvstore.jobLabels" (list . "join") | nindent 6 }}
  spec:
    {{- include "kvstore.jobPod" . | nindent 4 }}
    containers:
      - name: join
        {{- include "kvstore.jobContainer" . | nindent 8 }}
          - name: MEMBERS
            value: {{ include "kvstore.voters" . | quote }}
          {{- if (.Values.readReplicas).count }}
          {{- $members := list }}
          {{- range until (int (.Values.readReplicas).count) }}
          {{- $name := printf "%s-%d" (include "kvstore.readName" $) . }}
          {{- $members = append $members (printf "%s=%s" $name (include "kvstore.readPeerUrl" (dict "root" $ "name" $name))) }}
          {{- end }}
          - name: READ_REPLICAS
            value: {{ join "," $members | quote }}
          {{- end }}
        command: [sh, -ec]
        args:
          - |
            listed=$(kvstore member list --consistency=l)
            IFS=,
            for member in $MEMBERS; do
              name=${member%%=*} url=${member#*=}
              # The last column is true for a learner.
              if echo "$listed" | grep -F "://$name." | grep -q 'false$'; then continue; fi
              kvstore member add "$name" --promote --peer-urls="$url"
            done
            {{- if (.Values.readReplicas).count }}
            for member in $READ_REPLICAS; do
              name=${member%%=*} url=${member#*=}
              if echo "$listed" | grep -qF "://$name."; then continue; fi
              kvstore member add "$name" --replica --peer-urls="$url"
            done
            {{- end }}
        resources:
          requests:
            cpu: 100m
            memory: 128Mi
        volumeMounts:
          {{- include "kvstore.jobMounts" . | nindent 10 }}
    volumes:
      {{- include "kvstore.jobVolumes" . | nindent 6 }}
{{- end -}}

{{- $replicas := int .Values.replicaCount }}
{{- $addsVoters := and (gt $replicas 1) (or (gt $replicas (int .Values.initialReplicaCount)) (eq (include "kvstore.clusterState" .) "existing")) }}
{{- if and (include "kvstore.isRunning" .) (or $addsVoters (.Values.readReplicas).count) }}
{{- $spec := include "kvstore.joinJob" . }}
# Adds each pod that is not a member yet. It is not a hook: with --wait, and in Argo CD, hooks run
# only once all pods are ready, and the new pods are not ready until they are members.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod template is immutable, so each version has its own name.
  name: {{ printf "%s-join-%s" (include "kvstore.fullname" .) (sha256sum $spec | trunc 8) | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
    app.kubernetes.io/component: join
spec:
  {{- $spec | nindent 2 }}
{{- end }}
