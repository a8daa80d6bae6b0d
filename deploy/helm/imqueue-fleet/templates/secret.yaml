{{- if not .Values.auth.existingSecret }}
{{- $credentials := include "fleet.credentials" . | fromJson }}
{{- $live := lookup "v1" "Secret" .Release.Namespace (include "fleet.secretName" .) | dig "metadata" "annotations" dict }}
{{- $since := dateInZone "2006-01-02T15:04:05Z" now "UTC" }}
{{- if eq (get $live "imqueue-fleet/rotation") .Values.auth.rotation }}
  {{- $since = get $live "imqueue-fleet/since" }}
{{- end }}
{{- range include "fleet.namespaces" . | fromJsonArray }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "fleet.secretName" $ }}
  namespace: {{ quote . }}
  labels: {{- include "fleet.labels" $ | nindent 4 }}
  annotations:
    # Services mount it, and it may become the `existingSecret`.
    helm.sh/resource-policy: keep
    imqueue-fleet/rotation: {{ $.Values.auth.rotation }}
    imqueue-fleet/since: {{ quote $since }}
data:
  password: {{ first $credentials.passwords | b64enc }}
  second-password: {{ last $credentials.passwords | b64enc }}
  keys: {{ print (join "\n" $credentials.keys) "\n" | b64enc }}
{{- end }}
{{- end }}
