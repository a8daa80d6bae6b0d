{{- $running := lookup "v1" "Service" .Release.Namespace (print .Release.Name "-broker") | dig "metadata" "annotations" "imqueue-fleet/immutable" "" }}
{{- $wanted := include "fleet.immutable" . }}
{{- if and $running (ne $running $wanted) }}
  {{- fail (printf "The change from %q to %q would lose messages. Install a second release, as docs/deployment.md says." $running $wanted) }}
{{- else if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
  {{- fail (printf "The release name %q must start with a letter, and have at most 40 of a-z, 0-9 and -." .Release.Name) }}
{{- end }}

{{- /* What values.schema.json cannot check, or cannot explain. */}}
{{- with .Values }}
{{- $maxmemory := include "fleet.mebibytes" .redis.maxmemory | int }}
{{- $min := int .autoscaling.minReplicas }}
{{- /* A drain fills the others up to 97 %, and the autoscaler tolerates 1.1 times its target. */}}
{{- $safePercent := div (mul 88 (sub $min 1)) $min }}
{{- if not .image.registry }}
  {{- fail "Set image.registry to the registry and owner of your images, such as registry.example.com/team." }}
{{- else if gt $min (int .autoscaling.maxReplicas) }}
  {{- fail (printf "autoscaling.minReplicas (%v) is above autoscaling.maxReplicas (%v)." $min .autoscaling.maxReplicas) }}
{{- else if gt (int .autoscaling.targetMemoryPercent) $safePercent }}
  {{- fail (printf "With %v brokers, autoscaling.targetMemoryPercent must be at most %v, so that one can leave." $min $safePercent) }}
{{- else if lt $maxmemory 64 }}
  {{- fail (printf "redis.maxmemory is %s. It must be at least 64mb." .redis.maxmemory) }}
{{- else if gt $maxmemory (mul 50 .drainTimeout) }}
  {{- fail (printf "drainTimeout is %v. Allow at least 1 s for each 50 MB of redis.maxmemory (%s)." .drainTimeout .redis.maxmemory) }}
{{- else if regexMatch `^redis:[1-6]\b|alpine` (base .redis.image) }}
  {{- fail (printf "redis.image is %s. It must be Redis 7 or newer, with glibc." .redis.image) }}
{{- else if and .persistence.enabled (lt (include "fleet.mebibytes" .persistence.size | int) (mul 3 $maxmemory)) }}
  {{- fail (printf "persistence.size is %s. An AOF rewrite needs three times redis.maxmemory (%s)." .persistence.size .redis.maxmemory) }}
{{- else if and .tls.enabled (not (and .tls.existingSecret .tls.serverName)) }}
  {{- fail "tls.enabled needs tls.existingSecret and tls.serverName." }}
{{- else if and .networkPolicy.enabled (or .podMonitor.enabled .alerts.enabled) (not .networkPolicy.monitoringFrom) }}
  {{- fail "Prometheus could not read the metrics. Add it to networkPolicy.monitoringFrom." }}
{{- end }}
{{- end }}
