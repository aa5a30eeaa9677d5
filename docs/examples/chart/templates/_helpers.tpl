{{- define "threefold.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-threefold") (contains "threefold" .Release.Name) -}}
{{- if regexMatch "^[0-9]" $name }}{{/* the name of a Service must begin with a letter */}}
{{- $name = print "threefold-" .Release.Name }}
{{- end }}
{{- $name | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "threefold.statefulSet" -}}
{{- .Values.names.statefulSet | default (.Release.Name | replace "." "-") -}}
{{- end -}}

{{- define "threefold.service" -}}
{{- .Values.names.service | default (include "threefold.name" .) -}}
{{- end -}}

{{- /* The full name of a host has at most 58 characters, so a long release gets a short headless service. */ -}}
{{- define "threefold.headlessService" -}}
{{- $name := print (include "threefold.name" .) "-hosts" -}}
{{- $host := printf "%s-0.%s.%s.svc.%s" (include "threefold.statefulSet" .) $name .Release.Namespace .Values.clusterDomain -}}
{{- $short := print "h" (sha256sum .Release.Name | trunc 4) -}}
{{- .Values.names.headlessService | default (ternary $short $name (gt (len $host) 58)) -}}
{{- end -}}

{{- define "threefold.domain" -}}
{{- include "threefold.headlessService" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain -}}
{{- end -}}

{{- define "threefold.secret" -}}
{{- .Values.existingSecret | default (include "threefold.name" .) -}}
{{- end -}}

{{- /* Empty for the default account. After `helm upgrade --reuse-values`, the whole value may be missing. */ -}}
{{- define "threefold.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- $account.name | default (ternary "" (include "threefold.name" .) (not $account.create)) -}}
{{- end -}}

{{- /* The defaults are here, because `helm upgrade --reuse-values` ignores new ones in values.yaml. */ -}}
{{- define "threefold.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001 }}
{{- $_ := set $context "fsGroupChangePolicy" "OnRootMismatch" }}
{{- $_ = set $context "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if .Values.platformAssignsIds }}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}
{{- end }}
{{- range $key, $value := .Values.podSecurityContext }}
{{- if kindIs "invalid" $value }}
{{- $_ = unset $context $key }}
{{- else }}
{{- $_ = set $context $key $value }}
{{- end }}
{{- end }}
{{- toYaml $context -}}
{{- end -}}

{{- /* An empty `config:` in a file of values is null. */ -}}
{{- define "threefold.config" -}}
{{- .Values.config | default "" -}}
{{- end -}}

{{- define "threefold.url" -}}
{{- ternary "http" "https" (empty .Values.tls.existingSecret) }}://
{{- include "threefold.service" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:{{ .Values.service.port -}}
{{- end -}}

{{- define "threefold.image" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end -}}

{{- /* What the pods of the hosts and of the collector have in common. */ -}}
{{- define "threefold.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - { name: {{ quote . }} }
  {{- end }}
{{- end }}
{{- end -}}

{{- /* A user's text as an argument. The kubelet would expand $(NAME) in it, and turn $$ into $. */ -}}
{{- define "threefold.argument" -}}
{{- . | replace "$" "$$" | toJson -}}
{{- end -}}
