{{- $name := include "threefold.name" . }}
{{- $domain := include "threefold.domain" . }}
{{- $isCluster := gt (int .Values.hosts) 1 }}
{{- $setsConfig := not .Values.existingConfigMap }}
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "threefold.service" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: { app: {{ $name }} }
spec:
  type: {{ .Values.service.type }}
  selector: { app: {{ $name }} }
  ports:
    - { name: http, port: {{ .Values.service.port }}, targetPort: http }
---
# Gives each pod a stable name, even before it is ready: the others connect to it while it catches up.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "threefold.headlessService" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: { app: {{ $name }} }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: {{ $name }} }
  ports:
    - { name: metrics, port: 5012 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "threefold.statefulSet" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: { app: {{ $name }} }
spec:
  serviceName: {{ include "threefold.headlessService" . | quote }}
  replicas: {{ .Values.hosts }}
  # Start all pods at once: after an outage, any of them may have the latest messages. An update still replaces one pod
  # at a time, and waits until it is in sync.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: {{ $name }} } }
  template:
    metadata:
      labels: { app: {{ $name }} }
      {{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
      {{- if $setsConfig }}
      {{- $_ := set $annotations "checksum/config" (include "threefold.config" . | sha256sum) }}{{/* so that a change restarts the pods */}}
      {{- end }}
      {{- with $annotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "threefold.pod" . | nindent 6 }}
      {{- with include "threefold.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      securityContext:
        {{- include "threefold.podSecurityContext" . | nindent 8 }}
      # A dead DNS server must not delay a reconnect for long.
      dnsConfig: { options: [{ name: timeout, value: "1" }, { name: attempts, value: "1" }] }
      {{- if .Values.separateNodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: {{ $name }} } }
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      terminationGracePeriodSeconds: 60
      containers:
        - name: threefold
          {{- include "threefold.image" . | nindent 10 }}
          args:
            - scripts.cli
            - serve
            - --host=$(POD_NAME).{{ $domain }}
            {{- if $isCluster }}
            {{- $peers := list }}
            {{- range until (int .Values.hosts) }}
            {{- $peers = append $peers (printf "%s-%d.%s" (include "threefold.statefulSet" $) . $domain) }}
            {{- end }}
            - --peers={{ join "," $peers }}
            {{- end }}
            - --engine=embedded # Hazelcast needs fixed IP addresses, which pods do not have
            - --secrets=/etc/threefold/secrets
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: THREEFOLD_PLAIN_HTTP, value: "true" } # Without a certificate, an ingress ends TLS.
            {{- if $isCluster }}
            # New pods wait for the log instead of founding an empty one. An older image would refuse --founder.
            - { name: THREEFOLD_FOUNDER, value: {{ include "threefold.statefulSet" . }}-0.{{ $domain }} }
            {{- end }}
            {{- if $setsConfig }}
            - { name: THREEFOLD_FACADE__ADDRESS, value: "0.0.0.0:5000" } # so that `kubectl port-forward` reaches it, too
            - { name: THREEFOLD_STORAGE__DIRECTORY, value: /data/threefold }
            {{- if .Values.tls.existingSecret }}
            - { name: THREEFOLD_FACADE__TLS_CERT, value: /etc/threefold/tls/tls.crt }
            - { name: THREEFOLD_FACADE__TLS_KEY, value: /etc/threefold/tls/tls.key }
            {{- end }}
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          ports:
            - { name: http, containerPort: 5000 }
            - { name: metrics, containerPort: 5012 }
          startupProbe:
            tcpSocket: { port: http }
            periodSeconds: 1
            failureThreshold: 600
          # This also asks the logging node. It starts Python, so it runs seldom.
          livenessProbe:
            exec: { command: ["python", "-m", "scripts.launcher.ping", "--alive"] }
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 3
          readinessProbe:
            {{- if or $isCluster (not $setsConfig) }}
            # Unlike /readyz, this also requires the logging node of this pod to be in sync.
            exec: { command: ["python", "-m", "scripts.launcher.ping"] }
            periodSeconds: 5
            {{- else }}
            httpGet: { path: /readyz, port: http, scheme: {{ ternary "HTTP" "HTTPS" (empty .Values.tls.existingSecret) }} }
            periodSeconds: 2
            failureThreshold: 10
            {{- end }}
            timeoutSeconds: 5
          # The service needs a moment to stop sending requests here.
          lifecycle: { preStop: { exec: { command: ["sleep", "3"] } } }
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: config, mountPath: /etc/threefold/config.toml, subPath: config.toml }
            - { name: secrets, mountPath: /etc/threefold/secrets }
            {{- if .Values.tls.existingSecret }}
            - { name: tls, mountPath: /etc/threefold/tls } # no subPath, which would hide renewals
            {{- end }}
            - { name: tmp, mountPath: /tmp }
            - { name: data, mountPath: /data }
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - { name: config, configMap: { name: {{ .Values.existingConfigMap | default $name | quote }} } }
        - name: secrets
          secret:
            secretName: {{ include "threefold.secret" . | quote }}
            defaultMode: 288 # 0440
            items: [{ key: cluster.secret, path: cluster.secret }, { key: tokens.toml, path: tokens.toml }]
        {{- with .Values.tls.existingSecret }}
        - { name: tls, secret: { secretName: {{ quote . }}, defaultMode: 288, optional: {{ not $setsConfig }} } }
        {{- end }}
        - { name: tmp, emptyDir: { sizeLimit: 64Mi } }
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  {{- if .Values.persistence.existingClaim }}
        - { name: data, persistentVolumeClaim: { claimName: {{ quote .Values.persistence.existingClaim }} } }
  {{- else }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.persistence.size }} } }
  {{- end }}
{{- if $isCluster }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: {{ $name }} } }
{{- end }}
