{{- if .Values.collector.enabled }}
{{- $collector := .Values.collector }}
{{- $name := print (include "threefold.name" .) "-collector" }}
{{- $hasCa := and .Values.tls.existingSecret .Values.tls.caKey }}
{{- /* The journal's own folders may be missing, and mounting /var/log/journal would make the journal persistent. */}}
{{- $journal := ternary (list "/var/log" "/run/log" "/etc/machine-id") list $collector.journal }}
{{- $hostPaths := concat (list "/var/log/pods") $journal ($collector.hostPaths | default list) | uniq | sortAlpha }}
{{- with $collector.sources }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: { app: {{ $name }} }
data:
  sources.toml: {{ toJson . }}
---
{{- end }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: { app: {{ $name }} }
spec:
  selector: { matchLabels: { app: {{ $name }} } }
  template:
    metadata:
      labels: { app: {{ $name }} }
      {{- with $collector.sources }}
      annotations: { checksum/sources: {{ sha256sum . | quote }} } # so that a change restarts the pods
      {{- end }}
    spec:
      {{- include "threefold.pod" . | nindent 6 }}
      {{- with $collector.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- with $collector.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      nodeSelector: {{ toJson $collector.nodeSelector }}
      tolerations: {{ toJson $collector.tolerations }}
      containers:
        - name: threefold-collector
          {{- include "threefold.image" . | nindent 10 }}
          args:
            - scripts.cli
            - collect
            - --kubernetes
            - --state=/state
            - --field=collector.host=$(NODE_NAME)
            # Storing a line may make a collector or a host log another one, without end.
            - --exclude=/var/log/pods/*/threefold-collector/*
            - --exclude=/var/log/pods/{{ .Release.Namespace }}_*/threefold/*
            {{- if $collector.journal }}
            - --journal
            {{- end }}
            {{- if $collector.sources }}
            - --sources=/etc/threefold/collect/sources.toml
            {{- end }}
            {{- range $option := list "topic" "since" "heartbeat" }}
            {{- with get $collector $option }}
            - {{ include "threefold.argument" (printf "--%s=%s" $option .) }}
            {{- end }}
            {{- end }}
            {{- range $option := list "drop" "exclude" }}
            {{- range get $collector $option | default list }}
            - {{ include "threefold.argument" (printf "--%s=%s" $option .) }}
            {{- end }}
            {{- end }}
            {{- range $field, $value := $collector.fields }}
            - {{ include "threefold.argument" (printf "--field=%s=%v" $field $value) }}
            {{- end }}
            {{- range $collector.extraArgs }}
            - {{ toJson . }}
            {{- end }}
          env:
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: FACADE_URL, value: {{ include "threefold.url" . | quote }} }
            - name: FACADE_TOKEN
              valueFrom: { secretKeyRef: { name: {{ include "threefold.secret" . | quote }}, key: collector.token } }
            {{- if $hasCa }}
            - { name: FACADE_CA_FILE, value: /etc/threefold/tls/ca.crt }
            {{- end }}
          securityContext: {{ toJson $collector.securityContext }}
          resources: {{ toJson $collector.resources }}
          volumeMounts:
            - { name: state, mountPath: /state }
            {{- range $number, $path := $hostPaths }}
            - { name: node-{{ $number }}, mountPath: {{ quote $path }}, readOnly: true }
            {{- end }}
            {{- if $collector.sources }}
            - { name: sources, mountPath: /etc/threefold/collect }
            {{- end }}
            {{- if $hasCa }}
            - { name: tls, mountPath: /etc/threefold/tls }
            {{- end }}
      volumes:
        - name: state
          hostPath:
            path: {{ printf "%s/%s_%s" $collector.stateFolder .Release.Namespace .Release.Name | clean | quote }}
            type: DirectoryOrCreate
        {{- range $number, $path := $hostPaths }}
        - { name: node-{{ $number }}, hostPath: { path: {{ quote $path }} } }
        {{- end }}
        {{- if $collector.sources }}
        - { name: sources, configMap: { name: {{ $name }} } }
        {{- end }}
        {{- if $hasCa }}
        - name: tls
          secret:
            secretName: {{ quote .Values.tls.existingSecret }}
            items: [{ key: {{ quote .Values.tls.caKey }}, path: ca.crt }]
        {{- end }}
{{- end }}
