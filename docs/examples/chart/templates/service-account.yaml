{{- if (.Values.serviceAccount).create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "threefold.serviceAccount" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: { app: {{ include "threefold.name" . }} }
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
