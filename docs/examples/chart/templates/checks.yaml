{{- /* Refuses the values that values.schema.json cannot judge. */ -}}
{{- $host := printf "%s-0.%s" (include "threefold.statefulSet" .) (include "threefold.domain" .) }}
{{- if gt (len $host) 58 }}
{{- fail (printf "the name of a host, %s, has more than 58 characters: choose a shorter release or namespace, or add --set names.statefulSet=log" $host) }}
{{- end }}

{{- if and .Values.config .Values.existingConfigMap }}
{{- fail "config and existingConfigMap are both set: remove one of them" }}
{{- end }}
{{- if regexMatch `(?m)^[^#\n]*\btls_cert\s*=` (include "threefold.config" .) }}
{{- fail "the probes and the collector must know of HTTPS: remove tls_cert from config, and set tls.existingSecret" }}
{{- end }}

{{- if and .Values.persistence.existingClaim (gt (int .Values.hosts) 1) }}
{{- fail (printf "three hosts cannot share persistence.existingClaim: remove it, and name your claims data-%s-0, -1 and -2" (include "threefold.statefulSet" .)) }}
{{- end }}
{{- if and (.Values.serviceAccount).annotations (not (.Values.serviceAccount).create) }}
{{- fail "serviceAccount.annotations apply only to an account that the chart makes: add --set serviceAccount.create=true" }}
{{- end }}
{{- range .Values.extraVolumes }}
{{- if has .name (list "config" "data" "secrets" "tls" "tmp") }}
{{- fail (printf "the chart has a volume named %s: choose another name in extraVolumes, such as extra-%s" .name .name) }}
{{- end }}
{{- end }}

{{- with dig "limits" "memory" "" (.Values.resources | default dict) }}
{{- $units := dict "M" 1e6 "Mi" 1048576 "G" 1e9 "Gi" 1073741824 "T" 1e12 "Ti" 1099511627776 }}
{{- if lt (mulf (regexFind `[0-9.]+` .) (get $units (regexFind `[A-Za-z]+` .))) 512e6 }}
{{- fail (printf "resources.limits.memory is %s, but a host needs at least 512Mi" .) }}
{{- end }}
{{- end }}

{{- /* An upgrade that forgets an earlier --set would take away two copies. */}}
{{- $name := include "threefold.statefulSet" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if gt (int .spec.replicas) (int $.Values.hosts) }}
{{- fail (printf "%d hosts run, but hosts is %d: add --set hosts=3, or first remove hosts with `threefold cluster remove` and `kubectl scale statefulset %s`" (int .spec.replicas) (int $.Values.hosts) $name) }}
{{- end }}
{{- /* Kubernetes refuses to add or remove a claim template, and on another claim the host would have an empty log. */}}
{{- $claim := "" }}
{{- range .spec.template.spec.volumes }}
{{- if eq .name "data" }}
{{- $claim = dig "persistentVolumeClaim" "claimName" "" . }}
{{- end }}
{{- end }}
{{- if ne $claim ($.Values.persistence.existingClaim | default "") }}
{{- fail (printf "an upgrade does not move the log to another claim: add --set persistence.existingClaim=%q, or first run `kubectl delete statefulset %s`, which keeps the claims" $claim $name) }}
{{- end }}
{{- end }}
