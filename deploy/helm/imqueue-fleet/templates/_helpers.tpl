{{/* Labels of all that the release owns. They also serve as selectors, so they never change. */}}
{{- define "fleet.labels" -}}
app.kubernetes.io/name: imqueue-fleet
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* Brokers announce themselves to the pods with this label. They have it too, for `drain`. */}}
{{- define "fleet.memberLabel" -}}
imqueue-fleet: {{ quote .Release.Name }}
{{- end }}

{{/* The namespaces of the members, as JSON. That of the release is the first. */}}
{{- define "fleet.namespaces" -}}
{{ prepend .Values.serviceNamespaces .Release.Namespace | uniq | toJson }}
{{- end }}

{{- define "fleet.secretName" -}}
{{ .Values.auth.existingSecret | default (print .Release.Name "-auth") }}
{{- end }}

{{/* A size such as 640mb or 4Gi, in MiB. */}}
{{- define "fleet.mebibytes" -}}
{{ mul (regexFind "[0-9]+" .) (ternary 1024 1 (contains "g" (lower .))) }}
{{- end }}

{{/* Empty if Helm cannot read the cluster, as in `helm template` and Argo CD. */}}
{{- define "fleet.online" -}}
{{ if lookup "v1" "ServiceAccount" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{- define "fleet.hasDashboard" -}}
{{ if or .Values.dashboard.enabled .Values.podMonitor.enabled .Values.alerts.enabled }}true{{ end }}
{{- end }}

{{/*
The workload that `persistence.enabled` asks for, and then the other one, as JSON.
`replicas` and `ready` are those in the cluster, or 0. The extra pod of a rollout does not count.
*/}}
{{- define "fleet.workloads" -}}
{{- $workloads := list (dict "kind" "Deployment" "component" "broker") (dict "kind" "StatefulSet" "component" "broker-aof") }}
{{- range $workloads }}
  {{- $_ := set . "name" (print $.Release.Name "-" .component) }}
  {{- $live := lookup "apps/v1" .kind $.Release.Namespace .name }}
  {{- $_ = set . "replicas" (dig "spec" "replicas" 0 $live) }}
  {{- $_ = set . "ready" (dig "status" "readyReplicas" 0 $live | min .replicas) }}
{{- end }}
{{- ternary (reverse $workloads) $workloads .Values.persistence.enabled | toJson }}
{{- end }}

{{/* The memory of a workload, as its autoscaler measured it. 0 without metrics. Takes the root context and the workload. */}}
{{- define "fleet.usedBytes" -}}
{{- $average := "0" }}
{{- range lookup "autoscaling/v2" "HorizontalPodAutoscaler" (first .).Release.Namespace (last .).name | dig "status" "currentMetrics" list }}
  {{- if eq (dig "containerResource" "name" "" .) "memory" }}{{ $average = .containerResource.current.averageValue }}{{ end }}
{{- end }}
{{- $unit := get (dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824) (regexFind "[A-Za-z]+" $average) }}
{{- mulf (regexFind "[0-9]+" $average) $unit (last .).replicas }}
{{- end }}

{{- define "fleet.podSettings" -}}
automountServiceAccountToken: false
# A Service named `redis` or `imq-announcer` would add variables that look like settings.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "fleet.restricted" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The volume of each member. It has no private key of TLS. */}}
{{- define "fleet.volume" -}}
- name: imqueue
  projected:
    sources:
      - secret: {name: {{ include "fleet.secretName" . | quote }}, items: [{key: keys, path: keys}]}
      {{- if .Values.tls.enabled }}
      - secret: {name: {{ quote .Values.tls.existingSecret }}, items: [{key: ca.crt, path: ca.crt}]}
      {{- end }}
{{- end }}

{{- define "fleet.password" -}}
valueFrom: {secretKeyRef: {name: {{ include "fleet.secretName" . | quote }}, key: password}}
{{- end }}

{{/* What the container of a service needs. */}}
{{- define "fleet.client" -}}
env:
  - name: REDIS_PASSWORD
    {{ include "fleet.password" . }}
  - {name: IMQ_FLEET_KEY_FILE, value: /etc/imqueue/keys}
  {{- if .Values.tls.enabled }}
  - {name: IMQ_REDIS_TLS, value: "1"}
  - {name: IMQ_REDIS_TLS_CA_FILE, value: /etc/imqueue/ca.crt}
  - {name: IMQ_REDIS_TLS_SERVERNAME, value: {{ quote .Values.tls.serverName }}}
  {{- end }}
volumeMounts:
  - {name: imqueue, mountPath: /etc/imqueue, readOnly: true}
{{- end }}

{{/* A container of the command line. It joins the fleet exactly as a service does. */}}
{{- define "fleet.cli" -}}
image: {{ .Values.image.registry }}/imqueue-cli:{{ .Values.image.tag | default .Chart.AppVersion }}
resources:
  requests: {cpu: 20m, memory: 96Mi}
  limits: {memory: 256Mi}
{{ include "fleet.restricted" . }}
{{ include "fleet.client" . }}
{{- end }}
