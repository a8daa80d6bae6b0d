{{- with .Values.podDisruptionBudget }}
{{- if .enabled -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "fleet.metadata" (list $ "broker") | nindent 2 }}
spec:
  maxUnavailable: {{ toJson .maxUnavailable }}
  {{- with .unhealthyPodEvictionPolicy }}
  unhealthyPodEvictionPolicy: {{ . }}
  {{- end }}
  selector:
    matchLabels: {{- include "fleet.brokerSelector" $ | nindent 6 }}
{{- end }}
{{- end }}
