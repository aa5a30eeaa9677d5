{{- if not .Values.existingConfigMap }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "threefold.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: { app: {{ include "threefold.name" . }} }
data:
  config.toml: {{ print "# The value `config` of the chart.\n" (include "threefold.config" .) | toJson }}
{{- end }}
