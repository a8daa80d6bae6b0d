{{- with .Values.autoscaling }}
{{- if .enabled -}}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{- include "fleet.metadata" (list $ "broker") | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: {{ include "fleet.workloadKind" $ }}, name: {{ include "fleet.fullname" $ }}-broker}
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    - type: ContainerResource
      containerResource:
        container: redis
        name: cpu
        target: {type: AverageValue, averageValue: {{ .targetMillicores }}m}
    - type: ContainerResource
      containerResource:
        container: redis
        name: memory
        target:
          type: AverageValue
          averageValue: {{ div (include "fleet.mebibytes" $.Values.redis.maxmemory | mul .targetMemoryPercent) 100 }}Mi
  behavior:
    scaleDown:
      stabilizationWindowSeconds: {{ .scaleDownSeconds }}
      # One drain at a time.
      policies: [{type: Pods, value: 1, periodSeconds: {{ add $.Values.drainTimeout 45 }}}]
{{- end }}
{{- end }}
