{{- /* What values.schema.json cannot check, or cannot explain. */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
  {{- fail (printf "The release name %q must start with a letter, and have at most 40 of a-z, 0-9 and -." .Release.Name) }}
{{- end }}

{{- with .Values }}
{{- $maxmemory := include "fleet.mebibytes" .redis.maxmemory | int }}
{{- if gt (int .autoscaling.minReplicas) (int .autoscaling.maxReplicas) }}
  {{- fail (printf "autoscaling.minReplicas (%v) is above autoscaling.maxReplicas (%v)." .autoscaling.minReplicas .autoscaling.maxReplicas) }}
{{- else if lt $maxmemory 32 }}
  {{- fail (printf "redis.maxmemory is %s. It must be at least 32mb." .redis.maxmemory) }}
{{- else if gt $maxmemory (mul 50 .drainTimeout) }}
  {{- fail (printf "drainTimeout is %v. Allow at least 1 s for each 50 MB of redis.maxmemory (%s)." .drainTimeout .redis.maxmemory) }}
{{- else if regexMatch `^redis:([1-5]|6\.0)\b` (base .redis.image) }}
  {{- fail (printf "redis.image is %s. It must be Redis 6.2 or newer." .redis.image) }}
{{- else if contains "alpine" (base .redis.image) }}
  {{- fail (printf "redis.image is %s, but drain needs glibc. Use an image based on Debian." .redis.image) }}
{{- else if and (or .persistence.enabled .persistence.migrate) (lt (include "fleet.mebibytes" .persistence.size | int) (mul 3 $maxmemory)) }}
  {{- fail (printf "persistence.size is %s. An AOF rewrite needs three times redis.maxmemory (%s)." .persistence.size .redis.maxmemory) }}
{{- else if and .tls.enabled (not (and .tls.existingSecret .tls.serverName)) }}
  {{- fail "tls.enabled needs tls.existingSecret and tls.serverName." }}
{{- else if and .auth.existingSecret (ne .auth.rotation "done") }}
  {{- fail "auth.rotation cannot change auth.existingSecret. See \"Rotate password and key\" in docs/security.md." }}
{{- end }}
{{- end }}

{{- if include "fleet.online" . }}
  {{- $secrets := dict "auth" (list "password" "keys") }}
  {{- if .Values.tls.enabled }}{{ $_ := set $secrets "tls" (list "tls.crt" "tls.key" "ca.crt") }}{{ end }}
  {{- range $section, $entries := $secrets }}
    {{- with $name := index $.Values $section "existingSecret" }}
      {{- $secret := lookup "v1" "Secret" $.Release.Namespace $name }}
      {{- range $entries }}
        {{- if not (dig "data" . "" $secret) }}
          {{- fail (printf "%s.existingSecret: namespace %s has no Secret %q with the entry %q." $section $.Release.Namespace $name .) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- range (include "fleet.credentials" . | fromJson).passwords }}
    {{- if regexMatch "\\s" . }}
      {{- fail (printf "A password in the Secret %q has a space or a line break. Remove it." (include "fleet.secretName" $)) }}
    {{- end }}
  {{- end }}
{{- else if not .Values.auth.existingSecret }}
  {{- fail `Set auth.existingSecret, or use --dry-run=server. Helm cannot read the cluster here, so each run would generate a new password. To make a Secret:
  kubectl create secret generic fleet-auth --from-literal=password=$(openssl rand -hex 24) --from-literal=keys=$(openssl rand -hex 32)` }}
{{- end }}
