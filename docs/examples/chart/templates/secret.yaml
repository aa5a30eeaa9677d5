{{- if not .Values.existingSecret }}
{{- $name := include "threefold.secret" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: { app: {{ include "threefold.name" . }} }
  # The volumes outlive the release, and so must the secrets that belong to them.
  annotations: { helm.sh/resource-policy: keep }
# `helm template` makes other secrets at each run. Applying them would lock out every client, so it must fail.
immutable: true
data:
  {{- with lookup "v1" "Secret" .Release.Namespace $name }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- $admin := randAlphaNum 43 }}
  {{- $collector := randAlphaNum 43 }}
  {{- $entry := "[[token]]\nname = %q\nscopes = [%q]\nsha256 = %q\n" }}
  {{- $tokens := print (printf $entry "admin" "admin" (sha256sum $admin)) (printf $entry "collector" "write" (sha256sum $collector)) }}
  cluster.secret: {{ randAlphaNum 64 | sha256sum | b64enc }}
  tokens.toml: {{ b64enc $tokens }}
  admin.token: {{ b64enc $admin }}
  collector.token: {{ b64enc $collector }}
  {{- end }}
{{- end }}
