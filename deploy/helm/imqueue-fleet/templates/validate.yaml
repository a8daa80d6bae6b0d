{{- $fullname := include "fleet.fullname" . }}
{{- $wanted := include "fleet.immutable" . }}
{{- range (lookup "v1" "Service" .Release.Namespace "").items }}
  {{- $running := dig "metadata" "annotations" "imqueue-fleet/immutable" "" . }}
  {{- $owner := dig "metadata" "annotations" "imqueue-fleet/owner" "" . }}
  {{- $isOurs := or (eq .metadata.name (print $fullname "-broker")) (eq $owner (include "fleet.owner" $)) }}
  {{- if and $isOurs $running (ne $running $wanted) }}
    {{- fail (printf "The change from %q to %q would lose messages. Keep the current values, or install a second release as described in docs/kubernetes.md." $running $wanted) }}
  {{- end }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" $fullname) }}
  {{- fail (printf "The name %q must start with a letter and contain at most 40 lowercase letters, digits and hyphens. Choose another release name, or set fullnameOverride." $fullname) }}
{{- end }}

{{- /* Checks that values.schema.json can't express, or can't explain well. */}}
{{- with .Values }}
{{- $maxmemory := include "fleet.mebibytes" .redis.maxmemory | int }}
{{- $min := int .autoscaling.minReplicas }}
{{- /* 88 is 97 / 1.1: a drain fills brokers to 97%, and the autoscaler tolerates 10% over target. */}}
{{- $safePercent := div (mul 88 (sub $min 1)) $min }}
{{- if not .image.registry }}
  {{- fail "Set image.registry to the registry and owner of your images, such as registry.example.com/team." }}
{{- else if gt $min (int .autoscaling.maxReplicas) }}
  {{- fail (printf "autoscaling.minReplicas (%v) is above autoscaling.maxReplicas (%v)." $min .autoscaling.maxReplicas) }}
{{- else if gt (int .autoscaling.targetMemoryPercent) $safePercent }}
  {{- fail (printf "With %v brokers, autoscaling.targetMemoryPercent must be at most %v, to leave room for draining one of them." $min $safePercent) }}
{{- else if lt $maxmemory 64 }}
  {{- fail (printf "redis.maxmemory is %s. It must be at least 64mb." .redis.maxmemory) }}
{{- else if gt $maxmemory (mul 50 .drainTimeout) }}
  {{- fail (printf "drainTimeout is %v. Allow at least 1 s for each 50 MB of redis.maxmemory (%s)." .drainTimeout .redis.maxmemory) }}
{{- else if regexMatch `(?i)--maxmemory(\s|$)` (join " " .redis.extraArgs) }}
  {{- fail "redis.extraArgs contains --maxmemory. Set redis.maxmemory instead: the memory limit and the autoscaler depend on it." }}
{{- else if regexMatch `^redis:[1-6]\b|alpine` (base .redis.image) }}
  {{- fail (printf "redis.image is %s. It must be Redis 7 or newer, with glibc." .redis.image) }}
{{- else if and .persistence.enabled (lt (include "fleet.mebibytes" .persistence.size | int) (mul 3 $maxmemory)) }}
  {{- fail (printf "persistence.size is %s. An AOF rewrite needs three times redis.maxmemory (%s)." .persistence.size .redis.maxmemory) }}
{{- else if and .tls.enabled (not (and .tls.existingSecret .tls.serverName)) }}
  {{- fail "tls.enabled needs tls.existingSecret and tls.serverName." }}
{{- else if and .networkPolicy.enabled (or .podMonitor.enabled .alerts.enabled) (not .networkPolicy.monitoringFrom) }}
  {{- fail "Prometheus would be unable to scrape the metrics. Add it to networkPolicy.monitoringFrom." }}
{{- else if ne (values .auth.keyNames | uniq | len) (len .auth.keyNames) }}
  {{- fail (printf "auth.keyNames is %s. Each secret needs its own key." (toJson .auth.keyNames)) }}
{{- end }}

{{- /* At every fleet size, the remaining brokers need room for all those that can be evicted together. */}}
{{- $budget := toString .podDisruptionBudget.maxUnavailable }}
{{- if .podDisruptionBudget.enabled }}
{{- range $size := untilStep $min (add1 .autoscaling.maxReplicas | int) 1 }}
  {{- $leaving := ternary (divf (mul $size (trimSuffix "%" $budget)) 100 | ceil) $budget (hasSuffix "%" $budget) | int }}
  {{- $safePercent := div (mul 88 (sub $size $leaving)) $size }}
  {{- if gt (int $.Values.autoscaling.targetMemoryPercent) $safePercent }}
    {{- fail (printf "podDisruptionBudget.maxUnavailable (%s) lets %d of %d brokers leave at once, and the others would have no room for their messages. Lower it, raise autoscaling.minReplicas, or lower autoscaling.targetMemoryPercent." $budget $leaving $size) }}
  {{- end }}
{{- end }}
{{- end }}

{{- $redisResources := include "fleet.redisResources" $ | fromJson }}
{{- $limit := $redisResources.limits.memory }}
{{- $needed := add $maxmemory (max 64 (include "fleet.redisHeadroom" $)) }}
{{- if lt (include "fleet.quantity" (list "redis.resources.limits.memory" $limit) | float64) (mulf $needed 0x100000) }}
  {{- fail (printf "redis.resources.limits.memory is %v. With a redis.maxmemory of %s, it must be at least %dMi, or a full Redis can be OOM-killed." $limit .redis.maxmemory $needed) }}
{{- end }}

{{- /* Kubernetes would reject this pod too, but its error doesn't say which value to fix. */}}
{{- range $owner, $resources := dict "redis" $redisResources "announcer" .announcer.resources "cli" .cli.resources }}
{{- range $resource, $limit := ($resources).limits }}
  {{- $request := dig "requests" $resource "" $resources }}
  {{- $requestName := printf "%s.resources.requests.%s" $owner $resource }}
  {{- $limitName := printf "%s.resources.limits.%s" $owner $resource }}
  {{- if and $request $limit }}
  {{- if gt (include "fleet.quantity" (list $requestName $request) | float64) (include "fleet.quantity" (list $limitName $limit) | float64) }}
    {{- fail (printf "%s (%v) is above %s (%v). Set both, because the one you omit falls back to its default." $requestName $request $limitName $limit) }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- range $own := include "fleet.redisEnv" $ | fromYamlArray }}
{{- range $.Values.extraEnv }}
  {{- if eq .name $own.name }}
    {{- fail (printf "extraEnv contains %s, which the chart sets itself." .name) }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
