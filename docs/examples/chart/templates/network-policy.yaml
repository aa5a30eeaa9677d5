{{- if .Values.networkPolicy }}
# Only pods of this namespace reach nodes and registries; everybody reaches the HTTP port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "threefold.name" . }}
  namespace: {{ .Release.Namespace | quote }}
spec:
  podSelector: { matchLabels: { app: {{ include "threefold.name" . }} } }
  policyTypes: [Ingress]
  ingress:
    - from: [{ podSelector: {} }]
    - ports: [{ port: 5000 }]
{{- end }}
