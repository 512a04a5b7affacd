{{- $v := .Values }}
{{- /* kvstore.readStatefulSet renders this file again, with `readReplicas` set to their number. */}}
{{- $isRead := not (empty .readReplicas) }}
{{- $name := include (ternary "kvstore.readName" "kvstore.fullname" $isRead) . }}
{{- $component := ternary "read-replica" "member" $isRead }}
{{- $domain := include (ternary "kvstore.readDomain" "kvstore.domain" $isRead) . }}
{{- $clientSecret := include "kvstore.certificate" (dict "root" . "side" "client") }}
{{- $peerSecret := include "kvstore.certificate" (dict "root" . "side" "peer") }}
{{- $needsPassword := and $v.auth.rbac.create (not $isRead) }}
{{- $keySecret := ($v.encryption).existingSecret }}
{{- $state := ternary "existing" (include "kvstore.clusterState" .) $isRead }}
{{- if and .Release.IsInstall (eq $state "new") $v.replicaCount (lt (int $v.replicaCount) (int $v.initialReplicaCount)) }}
{{- fail (printf "replicaCount (%d) is less than initialReplicaCount (%d), but all initial members must start. Set both to %d" (int $v.replicaCount) (int $v.initialReplicaCount) (int $v.replicaCount)) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
  # The next upgrade is checked against these.
  annotations:
    kvstore/members: {{ .readReplicas | default $v.replicaCount | default (include "kvstore.live" . | fromJson).members | default $v.initialReplicaCount | quote }}
    {{- if $v.auth.rbac.create }}
    kvstore/root-password-secret: {{ printf "%s/%s" (include "kvstore.passwordSecret" .) $v.auth.rbac.existingSecretPasswordKey | quote }}
    {{- end }}
    {{- with include "kvstore.argoStep" (list . "stop") }}
    {{- . | nindent 4 }}
    {{- end }}
spec:
  replicas: {{ if include "kvstore.isRunning" . }}{{ default $v.replicaCount .readReplicas }}{{ else }}0{{ end }}
  serviceName: {{ printf "%s-headless" $name | quote }}
  # Members only become ready once they form a majority, so they must start in parallel.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      {{- include "kvstore.selector" . | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  template:
    metadata:
      labels:
        {{- include "kvstore.labels" . | nindent 8 }}
        app.kubernetes.io/component: {{ $component }}
        {{- with $v.podLabels }}
        {{- include "kvstore.stringMap" . | nindent 8 }}
        {{- end }}
      {{- $scrape := merge (dict) (ternary $v.metrics.podAnnotations (dict) $v.metrics.enabled) }}
      {{- /* The default annotation follows containerPorts.metrics. */}}
      {{- if eq (get $scrape "prometheus.io/port" | toString) "2381" }}
      {{- $_ := set $scrape "prometheus.io/port" $v.containerPorts.metrics }}
      {{- end }}
      {{- with merge (dict) $v.podAnnotations $scrape }}
      annotations:
        {{- include "kvstore.stringMap" . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "kvstore.serviceAccount" . | quote }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ $v.terminationGracePeriodSeconds | int64 }}
      {{- with $v.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . | quote }}
        {{- end }}
      {{- end }}
      {{- include "kvstore.podSecurity" . | trim | nindent 6 }}
      {{- if $v.affinity }}
      affinity:
        {{- toYaml $v.affinity | nindent 8 }}
      {{- else if $v.podAntiAffinityPreset }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (merge (dict "app.kubernetes.io/component" $component) (include "kvstore.selector" . | fromYaml))) }}
          {{- if eq $v.podAntiAffinityPreset "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            {{- toYaml (list $term) | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- toYaml (list (dict "weight" 100 "podAffinityTerm" $term)) | nindent 12 }}
          {{- end }}
      {{- end }}
      topologySpreadConstraints:
        {{- if $v.topologySpreadConstraints }}
        {{- toYaml $v.topologySpreadConstraints | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "kvstore.selector" . | nindent 14 }}
              app.kubernetes.io/component: {{ $component }}
        {{- end }}
      {{- with include "kvstore.scheduling" . | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      containers:
        - name: kvstore
          image: {{ include "kvstore.image" . | quote }}
          imagePullPolicy: {{ $v.image.pullPolicy }}
          {{- include "kvstore.containerSecurity" . | trim | nindent 10 }}
          command: [sh, -c]
          args:
            - |
              state=/etc/kvstore-state
              {{- if $v.persistence.enabled }}
              # Starting ends a recovery. A new volume also learns which ones must not run again.
              records=/var/lib/kvstore/recoveries
              rm -f $records/current
              for recovery in $(cat $state/recoveries 2>/dev/null); do
                mkdir -p $records && touch "$records/$recovery"
              done
              {{- end }}
              if [ -s $state/formed ] || [ -s $state/observed ] || [ "$KVSTORE_INITIAL_CLUSTER_STATE" = existing ]; then
                export KVSTORE_INITIAL_CLUSTER_STATE=existing
                # A pod can join through any voter, because the founders may have lost their volumes.
                for voter in $(tr , ' ' <$state/voters); do
                  case ",$KVSTORE_INITIAL_CLUSTER," in
                  *",${voter%%=*}="*) ;;
                  *) export KVSTORE_INITIAL_CLUSTER="$KVSTORE_INITIAL_CLUSTER,$voter" ;;
                  esac
                done
              {{- if $v.persistence.enabled }}
              elif [ -d /var/lib/kvstore/member ]; then
                echo "warning: the release has not recorded its cluster, so pods with empty volumes could form another. Once it runs, set initialClusterState=existing." >&2
              {{- end }}
              fi
              # In a new release, the founders form the cluster. All other pods join it.
              case ",$KVSTORE_INITIAL_CLUSTER," in
              *",$KVSTORE_NAME="*) ;;
              *)
                export KVSTORE_INITIAL_CLUSTER_STATE=existing
                export KVSTORE_INITIAL_CLUSTER="$KVSTORE_INITIAL_CLUSTER,$KVSTORE_NAME=$KVSTORE_INITIAL_ADVERTISE_PEER_URLS"
                ;;
              esac
              exec kvstore serve
          env:
            {{- $context := dict "root" . "isRead" $isRead "domain" $domain "state" $state "needsPassword" $needsPassword }}
            {{- include "kvstore.mergedEnv" (list (include "kvstore.memberEnv" $context | fromYamlArray) $v.extraEnvVars) | nindent 12 }}
          {{- if or $v.extraEnvVarsCM $v.extraEnvVarsSecret }}
          envFrom:
            {{- with $v.extraEnvVarsCM }}
            - configMapRef:
                name: {{ . | quote }}
            {{- end }}
            {{- with $v.extraEnvVarsSecret }}
            - secretRef:
                name: {{ . | quote }}
            {{- end }}
          {{- end }}
          lifecycle:
            preStop:
              # Give Services time to stop routing to the pod. It remains a cluster member.
              exec:
                command: [sleep, "3"]
          ports:
            - name: client
              containerPort: {{ $v.containerPorts.client }}
            - name: peer
              containerPort: {{ $v.containerPorts.peer }}
            - name: metrics
              containerPort: {{ $v.containerPorts.metrics }}
          {{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{- $settings := index $v $probe }}
          {{- if $settings.enabled }}
          {{ $probe }}:
            httpGet:
              path: {{ $path }}
              port: metrics
            {{- toYaml (omit $settings "enabled") | nindent 12 }}
          {{- end }}
          {{- end }}
          {{- with $v.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/kvstore
            - name: release-state
              mountPath: /etc/kvstore-state
              readOnly: true
            {{- if $clientSecret }}
            - name: client-certificate
              mountPath: /etc/kvstore/client
              readOnly: true
            {{- end }}
            {{- if $peerSecret }}
            - name: peer-certificate
              mountPath: /etc/kvstore/peer
              readOnly: true
            {{- end }}
            {{- if $needsPassword }}
            - name: root-password
              mountPath: /etc/kvstore/root
              readOnly: true
            {{- end }}
            {{- if $keySecret }}
            - name: encryption-key
              mountPath: /etc/kvstore/encryption
              readOnly: true
            {{- end }}
            {{- with $v.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        # Not variables: the kubelet would need the API server to restart a crashed container.
        - name: release-state
          projected:
            sources:
              - configMap: {name: {{ include "kvstore.stateName" . | quote }}, optional: true}
              - configMap: {name: {{ include "kvstore.recoveriesName" . | quote }}, optional: true}
        {{- if not $v.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- if $clientSecret }}
        - name: client-certificate
          secret:
            secretName: {{ $clientSecret | quote }}
            defaultMode: 0440
        {{- end }}
        {{- if $peerSecret }}
        - name: peer-certificate
          secret:
            secretName: {{ $peerSecret | quote }}
            defaultMode: 0440
        {{- end }}
        {{- if $needsPassword }}
        - name: root-password
          secret:
            secretName: {{ include "kvstore.passwordSecret" . | quote }}
            items:
              - {key: {{ $v.auth.rbac.existingSecretPasswordKey | quote }}, path: password}
            defaultMode: 0440
        {{- end }}
        {{- if $keySecret }}
        - name: encryption-key
          secret:
            secretName: {{ $keySecret | quote }}
            items:
              - {key: encryption.key, path: encryption.key}
            defaultMode: 0440
        {{- end }}
        {{- with $v.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if $v.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- with $v.persistence.labels }}
        labels:
          {{- include "kvstore.stringMap" . | nindent 10 }}
        {{- end }}
        {{- with $v.persistence.annotations }}
        annotations:
          {{- include "kvstore.stringMap" . | nindent 10 }}
        {{- end }}
      spec:
        accessModes:
          {{- toYaml $v.persistence.accessModes | nindent 10 }}
        {{- with $v.persistence.storageClass }}
        storageClassName: {{ ternary "" . (eq . "-") | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ $v.persistence.size | quote }}
  {{- end }}
