{{- /* Refuses an upgrade that can lose messages. It compares with what runs, not with the last values. */}}
{{- if and .Release.IsUpgrade (ne (int .Values.forceRevision) .Release.Revision) }}
{{- $problems := list }}
{{- $checkRoom := "Check on the dashboard that the waiting messages fit, and then force the upgrade." }}

{{- $brokers := list }}
{{- $services := list }}
{{- $account := lookup "v1" "ServiceAccount" .Release.Namespace (print .Release.Name "-broker") }}
{{- range dig "metadata" "annotations" "imqueue-fleet/namespaces" "[]" $account | fromJsonArray }}
  {{- range (lookup "v1" "Pod" . "").items }}
    {{- if and (eq .status.phase "Running") (eq (dig "labels" "imqueue-fleet" "" .metadata) $.Release.Name) }}
      {{- if dig "annotations" "imqueue-fleet/maxmemory" "" .metadata }}
        {{- $brokers = append $brokers .metadata }}
      {{- else if and (ne (get .metadata.labels "app.kubernetes.io/name") "imqueue-fleet") (not .metadata.deletionTimestamp) }}
        {{- $services = append $services .metadata }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Each old broker must be able to drain into a new one. */}}
{{- $next := include "fleet.podAnnotations" . | fromYaml }}
{{- range $broker := $brokers }}
  {{- range list "imqueue-fleet/passwords" "imqueue-fleet/keys" }}
    {{- $old := get $broker.annotations . }}
    {{- $new := get $next . }}
    {{- if and $old $new (not (and (contains (trunc 4 $old) $new) (contains (trunc 4 $new) $old))) }}
      {{- $problems = append $problems "Old and new brokers would not accept each other's password or key. During a rotation, wait until the old brokers are gone. Otherwise restore the Secret, and rotate in three upgrades: auth.rotation=add, switch, done. For auth.existingSecret, see docs/security.md." }}
    {{- end }}
  {{- end }}
  {{- if ne (get .annotations "imqueue-fleet/tls") (get $next "imqueue-fleet/tls") }}
    {{- $problems = append $problems "With other tls values or another CA, old brokers cannot drain into new ones. Install a second release, start your services on it too, and move the clients. Uninstall this one when its queues are empty." }}
  {{- end }}
  {{- $old := get .annotations "imqueue-fleet/maxmemory" }}
  {{- if lt (include "fleet.mebibytes" $.Values.redis.maxmemory | int) (include "fleet.mebibytes" $old | int) }}
    {{- $problems = append $problems (printf "redis.maxmemory shrinks from %s to %s. %s" $old $.Values.redis.maxmemory $checkRoom) }}
  {{- end }}
{{- end }}

{{- /* Brokers that leave together need as many that stay. */}}
{{- $workloads := include "fleet.workloads" . | fromJsonArray }}
{{- $wanted := first $workloads }}
{{- $other := last $workloads }}
{{- /* A broker that is not ready has messages too. Only a workload that never started may just go. */}}
{{- $leaving := 0 }}
{{- range $brokers }}
  {{- if and (not $.Values.persistence.migrate) (eq (get .labels "app.kubernetes.io/component") $other.component) }}
    {{- $leaving = int $other.replicas }}
  {{- end }}
{{- end }}
{{- if lt (int $wanted.ready) $leaving }}
  {{- $problems = append $problems (printf "The %v brokers of %s would stop, but %s has %v ready. Upgrade with persistence.migrate=true, wait until it has as many (autoscaling.minReplicas), and upgrade with persistence.migrate=false." $leaving $other.name $wanted.name $wanted.ready) }}
{{- else if $leaving }}
  {{- $used := addf (include "fleet.usedBytes" (list $ $wanted)) (include "fleet.usedBytes" (list $ $other)) }}
  {{- if gt $used (mulf 0.85 1048576 $wanted.ready (include "fleet.mebibytes" .Values.redis.maxmemory)) }}
    {{- $problems = append $problems (printf "The brokers use %.0f MB, too much for %s alone. Raise autoscaling.minReplicas first." (divf $used 1e6) $wanted.name) }}
  {{- end }}
{{- end }}
{{- if lt (int .Values.autoscaling.maxReplicas) (max $wanted.replicas $other.replicas) }}
  {{- $problems = append $problems (printf "autoscaling.maxReplicas is %v, but more brokers run. %s" .Values.autoscaling.maxReplicas $checkRoom) }}
{{- end }}

{{- range $services }}
  {{- if not (include "fleet.namespaces" $ | fromJsonArray | has .namespace) }}
    {{- $problems = append $problems (printf "The services in namespace %s would lose their brokers. Stop them first, or keep it in serviceNamespaces." .namespace) }}
  {{- end }}
{{- end }}

{{- /* Services must have followed one step of a rotation before the next one. */}}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (include "fleet.secretName" .) | dig "metadata" "annotations" dict }}
{{- $step := get $secret "imqueue-fleet/rotation" }}
{{- if and (eq $step "add") (eq .Values.auth.rotation "done") }}
  {{- $problems = append $problems "After auth.rotation=add comes switch. With done, the old password and key would stay." }}
{{- end }}
{{- if and (has $step (list "add" "switch")) (ne $step .Values.auth.rotation) }}
  {{- range $services }}
    {{- if lt .creationTimestamp (get $secret "imqueue-fleet/since") }}
      {{- $problems = append $problems (printf "The pod %s/%s is older than auth.rotation=%s. Restart it first." .namespace .name $step) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with uniq $problems }}
  {{- fail (printf "This upgrade can lose messages.\n- %s\nTo force it, add --set forceRevision=%d." (join "\n- " .) $.Release.Revision) }}
{{- end }}
{{- end }}
