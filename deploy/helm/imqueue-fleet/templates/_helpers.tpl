{{/* Selects all pods of the release. */}}
{{- define "fleet.selector" -}}
app.kubernetes.io/name: imqueue-fleet
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "fleet.brokerSelector" -}}
{{ include "fleet.selector" . }}
app.kubernetes.io/component: broker
{{- end }}

{{- define "fleet.labels" -}}
{{ merge (include "fleet.selector" . | fromYaml) (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{- define "fleet.podLabels" -}}
{{ merge (include "fleet.selector" . | fromYaml) (.Values.podLabels | default dict) (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{/* Takes a list: the root context, the component, and optionally another namespace. */}}
{{- define "fleet.metadata" -}}
{{- $root := first . -}}
name: {{ $root.Release.Name }}-{{ index . 1 }}
namespace: {{ index (append . $root.Release.Namespace) 2 | quote }}
labels:
  {{- include "fleet.labels" $root | nindent 2 }}
  app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{- define "fleet.name" -}}
{{ .Values.fleetName | default .Release.Name }}
{{- end }}

{{/* Brokers announce themselves to the pods with this label. They have it too, for `drain`. */}}
{{- define "fleet.memberLabel" -}}
imqueue-fleet: {{ include "fleet.name" . | quote }}
{{- end }}

{{/* The namespaces of the members, as JSON. That of the release is the first. */}}
{{- define "fleet.namespaces" -}}
{{ prepend .Values.serviceNamespaces .Release.Namespace | uniq | toJson }}
{{- end }}

{{- define "fleet.workloadKind" -}}
{{ ternary "StatefulSet" "Deployment" .Values.persistence.enabled }}
{{- end }}

{{- define "fleet.hasDashboard" -}}
{{ if or .Values.dashboard.enabled .Values.podMonitor.enabled .Values.alerts.enabled }}true{{ end }}
{{- end }}

{{- define "fleet.secretName" -}}
{{ .Values.auth.existingSecret | default (print .Release.Name "-auth") }}
{{- end }}

{{/* What a running fleet cannot change: old brokers could not drain into new ones, or would all stop at once. */}}
{{- define "fleet.immutable" -}}
persistence={{ .Values.persistence.enabled }} secret={{ include "fleet.secretName" . }} fleetName={{ include "fleet.name" . }} tls=
{{- with .Values.tls }}{{ ternary (print .existingSecret "/" .serverName) "false" .enabled }}{{ end }}
{{- end }}

{{/* A size such as 640mb or 4Gi, in MiB. */}}
{{- define "fleet.mebibytes" -}}
{{ mul (regexFind "[0-9]+" .) (ternary 1024 1 (contains "g" (lower .))) }}
{{- end }}

{{/* Takes a list: the root context, and the name of an image. */}}
{{- define "fleet.image" -}}
{{- $image := (first .).Values.image -}}
{{ $image.registry }}/{{ last . }}:{{ $image.tag | default (first .).Chart.AppVersion }}{{ with get $image.digests (last .) }}@{{ . }}{{ end }}
{{- end }}

{{- define "fleet.podSettings" -}}
automountServiceAccountToken: false
# A Service named `redis` or `imq-announcer` would add variables that look like settings.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{ pick .Values "imagePullSecrets" "nodeSelector" "priorityClassName" "tolerations" | toYaml }}
{{- end }}

{{- define "fleet.restricted" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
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

{{- define "fleet.tlsEnv" -}}
- {name: IMQ_REDIS_TLS, value: "1"}
- {name: IMQ_REDIS_TLS_CA_FILE, value: /etc/imqueue/ca.crt}
- {name: IMQ_REDIS_TLS_SERVERNAME, value: {{ quote .Values.tls.serverName }}}
{{- end }}

{{/* What the container of a service needs. */}}
{{- define "fleet.client" -}}
env:
  - name: REDIS_PASSWORD
    {{ include "fleet.password" . }}
  - {name: IMQ_FLEET_KEY_FILE, value: /etc/imqueue/keys}
  {{- if .Values.tls.enabled }}
  {{- include "fleet.tlsEnv" . | nindent 2 }}
  {{- end }}
volumeMounts:
  - {name: imqueue, mountPath: /etc/imqueue, readOnly: true}
{{- end }}

{{- define "fleet.cli" -}}
image: {{ include "fleet.image" (list . "imqueue-cli") }}
resources: {{ toJson .Values.cli.resources }}
{{ include "fleet.restricted" . }}
{{- end }}

{{/* The same settings for the sidecar, the module and `drain`. */}}
{{- define "fleet.announcerEnv" -}}
- {name: REDIS_BROADCAST_NAME, value: {{ include "fleet.name" . | quote }}}
- {name: IMQ_ANNOUNCER_SELECTOR, value: imqueue-fleet={{ include "fleet.name" . }}}
- {name: IMQ_FLEET_KEY_FILE, value: /etc/imqueue/keys}
- name: IMQ_ANNOUNCER_PASSWORD
  {{ include "fleet.password" . }}
{{- if .Values.tls.enabled }}
- {name: IMQ_ANNOUNCER_TLS, value: "yes"}
- {name: IMQ_ANNOUNCER_TLS_CA, value: /etc/imqueue/ca.crt}
- {name: IMQ_ANNOUNCER_TLS_NAME, value: {{ quote .Values.tls.serverName }}}
{{- end }}
{{- end }}

{{- define "fleet.announcer" -}}
image: {{ include "fleet.image" (list . "imq-announcer") }}
resources: {{ toJson .Values.announcer.resources }}
{{ include "fleet.restricted" . }}
{{- end }}

{{/* The pod of a hook, up to its command. It joins the fleet as a service does. Takes a list: the root context, the name, the events. */}}
{{- define "fleet.hookPod" -}}
{{- $root := first . -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $root.Release.Name }}-{{ index . 1 }}
  namespace: {{ quote $root.Release.Namespace }}
  labels:
    {{- include "fleet.podLabels" $root | nindent 4 }}
    {{ include "fleet.memberLabel" $root }}
  annotations: {{ merge (dict "helm.sh/hook" (last .) "helm.sh/hook-output-log-policy" "hook-failed") ($root.Values.podAnnotations | default dict) | toJson }}
spec:
  {{- include "fleet.podSettings" $root | nindent 2 }}
  restartPolicy: Never
  volumes: {{- include "fleet.volume" $root | nindent 4 }}
  containers:
    - name: {{ index . 1 }}
      {{- include "fleet.cli" $root | nindent 6 }}
      {{- include "fleet.client" $root | nindent 6 }}
{{- end }}
