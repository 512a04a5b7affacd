{{- /* With --reuse-values, a release of an earlier chart has no gateway values, so the defaults are repeated here. */}}
{{- if (.Values.gateway).enabled }}
{{- $v := .Values }}
{{- $gateway := $v.gateway }}
{{- $name := printf "%s-gateway" (include "kvstore.fullname" .) }}
{{- $clientSecret := include "kvstore.certificate" (dict "root" . "side" "client") }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
spec:
  replicas: {{ default 2 $gateway.replicaCount | int64 }}
  strategy:
    rollingUpdate:
      maxUnavailable: 0
  selector:
    matchLabels:
      {{- include "kvstore.gatewaySelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "kvstore.labels" . | nindent 8 }}
        app.kubernetes.io/component: gateway
      {{- if $v.metrics.enabled }}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9100"
      {{- end }}
    spec:
      serviceAccountName: {{ include "kvstore.serviceAccount" . | quote }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The gateway keeps accepting connections for 5 seconds, and then gives requests 30 to finish.
      terminationGracePeriodSeconds: 45
      {{- with $v.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . | quote }}
        {{- end }}
      {{- end }}
      {{- include "kvstore.podSecurity" . | trim | nindent 6 }}
      {{- with include "kvstore.scheduling" (dict "Values" $gateway) | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "kvstore.gatewaySelector" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: gateway
          image: {{ include "kvstore.image" . | quote }}
          imagePullPolicy: {{ $v.image.pullPolicy }}
          {{- include "kvstore.containerSecurity" . | trim | nindent 10 }}
          command: [kvstore, gateway]
          args:
            - --listen=0.0.0.0:8080
            - --listen-public=0.0.0.0:8081
            - --listen-metrics=0.0.0.0:9100
            - --data-dir=/var/lib/kvstore
            - --workers={{ default 2 $gateway.workers | int64 }}
            {{- with $gateway.dnsZone }}
            - --listen-dns=0.0.0.0:8600
            - {{ printf "--dns-zone=%s" . | quote }}
            {{- end }}
            {{- range $gateway.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          env:
            {{- include "kvstore.clientEnv" (dict "root" . "host" (include "kvstore.serviceHost" .) "port" $v.service.ports.client) | nindent 12 }}
            {{- if or $v.auth.rbac.create $gateway.existingSecret }}
            - name: KVSTORE_USER
              value: {{ $name | quote }}
            - name: KVSTORE_PASSWORD
              valueFrom:
                {{- include "kvstore.gatewayPassword" . | nindent 16 }}
            {{- end }}
          ports:
            - {name: http, containerPort: 8080}
            - {name: public, containerPort: 8081}
            - {name: metrics, containerPort: 9100}
            {{- if $gateway.dnsZone }}
            - {name: dns, containerPort: 8600, protocol: UDP}
            - {name: dns-tcp, containerPort: 8600, protocol: TCP}
            {{- end }}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          {{- with $gateway.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: cache
              mountPath: /var/lib/kvstore
            {{- include "kvstore.jobMounts" . | nindent 12 }}
            {{- with $gateway.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: cache
          emptyDir: {}
        - name: tmp
          emptyDir: {}
        {{- if $clientSecret }}
        # Only the CA comes from the members' Secret, because its key could impersonate a member.
        - name: client-certificate
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ $clientSecret | quote }}
                  items:
                    - {key: {{ $v.auth.client.caFilename | quote }}, path: {{ $v.auth.client.caFilename | quote }}}
              {{- if $v.auth.client.enableAuthentication }}
              - secret:
                  name: {{ required "with auth.client.enableAuthentication, the gateway needs its own certificate: set gateway.certificateSecret" $gateway.certificateSecret | quote }}
                  items:
                    - {key: tls.crt, path: {{ $v.auth.client.certFilename | quote }}}
                    - {key: tls.key, path: {{ $v.auth.client.certKeyFilename | quote }}}
              {{- end }}
        {{- end }}
        {{- with $gateway.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
---
# Always a ClusterIP, because the port `http` serves every registered service.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
    app.kubernetes.io/component: gateway
spec:
  ports:
    - {name: http, port: 80, targetPort: http}
    - {name: public, port: 8081, targetPort: public}
    - {name: metrics, port: 9100, targetPort: metrics}
    {{- if $gateway.dnsZone }}
    - {name: dns, port: 53, targetPort: dns, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: dns-tcp, protocol: TCP}
    {{- end }}
  selector:
    {{- include "kvstore.gatewaySelector" . | nindent 4 }}
{{- if $v.pdb.create }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvstore.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "kvstore.gatewaySelector" . | nindent 6 }}
{{- end }}
{{- end }}
