{{/*
The credentials after this install or upgrade, as JSON: the lists `passwords` and `keys`.
Members use the first of each list, and accept all. Empty if Helm cannot read the Secret.
*/}}
{{- define "fleet.credentials" -}}
{{- /* Computed once, so that all templates see the same random values. */}}
{{- if not (hasKey .Values "credentials") }}
  {{- $secret := lookup "v1" "Secret" .Release.Namespace (include "fleet.secretName" .) }}
  {{- $passwords := list (dig "data" "password" "" $secret | b64dec) (dig "data" "second-password" "" $secret | b64dec) | compact | uniq }}
  {{- $keys := list }}
  {{- range dig "data" "keys" "" $secret | b64dec | splitList "\n" }}
    {{- if regexMatch "^[^#]" (trim .) }}{{ $keys = append $keys (trim .) }}{{ end }}
  {{- end }}
  {{- $credentials := dict "passwords" $passwords "keys" $keys }}

  {{- if not .Values.auth.existingSecret }}
    {{- $from := dig "metadata" "annotations" "imqueue-fleet/rotation" "done" $secret }}
    {{- $to := .Values.auth.rotation }}
    {{- range $name, $list := $credentials }}
      {{- $list = $list | default (list (randAlphaNum 48)) }}
      {{- if eq $to "done" }}
        {{- $list = list (first $list) }}
      {{- else if eq (len $list) 1 }}
        {{- $list = append $list (randAlphaNum 48) }}
      {{- end }}
      {{- if ne (eq $from "switch") (eq $to "switch") }}
        {{- $list = reverse $list }}
      {{- end }}
      {{- $_ := set $credentials $name $list }}
    {{- end }}
  {{- end }}
  {{- $_ := set .Values "credentials" $credentials }}
{{- end }}
{{- toJson .Values.credentials }}
{{- end }}

{{/*
Annotations of a pod. They roll it when the credentials change, and tell the next upgrade what it accepts.
A fingerprint has four hex digits, like the name of a key in the logs: too few to give a secret away.
*/}}
{{- define "fleet.podAnnotations" -}}
{{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
{{- range $name, $list := include "fleet.credentials" . | fromJson }}
  {{- $fingerprints := list }}
  {{- range $list }}{{ $fingerprints = sha256sum . | trunc 4 | append $fingerprints }}{{ end }}
  {{- $_ := set $annotations (print "imqueue-fleet/" $name) (join " " $fingerprints) }}
{{- end }}
{{- $tls := "off" }}
{{- if .Values.tls.enabled }}
  {{- $authority := lookup "v1" "Secret" .Release.Namespace .Values.tls.existingSecret | dig "data" "ca.crt" "" }}
  {{- $tls = print .Values.tls.serverName " " (sha256sum $authority | trunc 8) }}
{{- end }}
{{- set $annotations "imqueue-fleet/tls" $tls | toYaml }}
{{- end }}
