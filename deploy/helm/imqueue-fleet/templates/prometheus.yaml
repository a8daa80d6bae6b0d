{{- $labels := include "fleet.labels" . | fromYaml }}
{{- if or .Values.podMonitor.enabled .Values.alerts.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "fleet.fullname" . | quote }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- merge dict $labels (.Values.podMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "fleet.selector" . | nindent 6 }}
  podMetricsEndpoints: [{port: http}{{ if include "fleet.hasExporter" . }}, {port: metrics}{{ end }}]
{{- end }}
{{- if .Values.alerts.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "fleet.fullname" . | quote }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- merge dict $labels (.Values.alerts.labels | default dict) | toYaml | nindent 4 }}
{{- /* Restrict the fleet's metrics to this release. The operator names their job after the PodMonitor.
       The imqueue_manager_* metrics come from the user's own pods, which have other jobs. */}}
{{- $job := printf "job=\"%s/%s\"" .Release.Namespace (include "fleet.fullname" .) }}
{{- $alerts := .Files.Get "files/alerts.yaml" | fromYaml }}
{{- range $alerts.groups }}
  {{- range .rules }}
    {{- $_ := regexReplaceAll `\b(imqueue_(broker|fleet|queue)|imq_announcer)_\w+` .expr (printf "${0}{%s}" $job) | replace "}{" "," | set . "expr" }}
    {{- if hasKey ($.Values.alerts.thresholds | default dict) .alert }}
      {{- $_ := get $.Values.alerts.thresholds .alert | toString | regexReplaceAll `[\d.]+$` .expr | set . "expr" }}
    {{- end }}
    {{- if $.Values.alerts.runbookBaseUrl }}
      {{- $_ := printf "%s/%s" (trimSuffix "/" $.Values.alerts.runbookBaseUrl) .annotations.runbook_url | set .annotations "runbook_url" }}
    {{- end }}
  {{- end }}
{{- end }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
