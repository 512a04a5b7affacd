{{- define "kvstore.testPod" -}}
{{- $pod := include "kvstore.jobPod" . | fromYaml -}}
{{- set $pod "restartPolicy" "Never" | toYaml }}
containers:
  - name: test
    {{- include "kvstore.jobContainer" . | nindent 4 }}
      {{- include "kvstore.stateEnv" (list . "formed") | nindent 6 }}
      {{- include "kvstore.stateEnv" (list . "observed") | nindent 6 }}
    command: [sh, -ec]
    args:
      - |
        # After a pod has started, the cluster's DNS may deny its name for another 30 seconds.
        timeout 45 sh -c 'while kvstore endpoint health --cluster 2>&1 | grep -q "does not resolve"; do sleep 2; done' || true
        kvstore endpoint health --cluster
        # The last column is true for a learner.
        voters=$(kvstore member list --consistency=l | grep -c 'false$')
        if [ "$voters" != {{ int .Values.replicaCount }} ]; then
          echo "The cluster has $voters voters, but replicaCount is {{ int .Values.replicaCount }}. See 'kvstore member list'." >&2
          exit 1
        fi
        {{- if and .Values.persistence.enabled (eq (include "kvstore.clusterState" .) "new") }}
        if [ -z "$FORMED$OBSERVED" ]; then
          echo "The release has not recorded its cluster, so pods with empty volumes could form another." >&2
          echo "Check the formation job, or run 'helm upgrade --reuse-values', which records it." >&2
          exit 1
        fi
        {{- end }}
    resources:
      requests:
        cpu: 100m
        memory: 128Mi
    volumeMounts:
      {{- include "kvstore.jobMounts" . | nindent 6 }}
volumes:
  {{- include "kvstore.jobVolumes" . | nindent 2 }}
{{- end -}}

{{- $spec := include "kvstore.testPod" . }}
apiVersion: v1
kind: Pod
metadata:
  # A pod is immutable, and `helm template | kubectl apply` creates this one unless it has --skip-tests.
  name: {{ printf "%s-test-%s" (include "kvstore.fullname" .) (sha256sum $spec | trunc 8) | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.jobLabels" (list . "test") | nindent 4 }}
  annotations:
    helm.sh/hook: test
spec:
  {{- $spec | nindent 2 }}
