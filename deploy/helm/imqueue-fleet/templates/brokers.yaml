{{- $workloads := include "fleet.workloads" . | fromJsonArray }}
{{- range slice $workloads 0 (ternary 2 1 .Values.persistence.migrate) }}
{{- $persistent := eq .kind "StatefulSet" }}
{{- $labels := print (include "fleet.labels" $) "\napp.kubernetes.io/component: " .component }}
{{- $metadata := dict "name" .name "namespace" $.Release.Namespace "labels" (fromYaml $labels) | toYaml | nindent 2 }}
---
apiVersion: apps/v1
kind: {{ .kind }}
metadata: {{- $metadata }}
spec:
  {{- /* An upgrade must not undo what the autoscaler did. */}}
  {{- if include "fleet.online" $ }}
  replicas: {{ .replicas | default (max $.Values.autoscaling.minReplicas (last $workloads).replicas) }}
  {{- end }}
  # Services find a new broker before an old one leaves.
  minReadySeconds: 5
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  {{- if $persistent }}
  serviceName: {{ .name }}
  podManagementPolicy: Parallel
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $.Values.persistence.size }}}}
        {{- with $.Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- else }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  {{- end }}
  template: {{- include "fleet.brokerPod" (list $ $labels $persistent) | nindent 4 }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{- $metadata }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: {{ .kind }}, name: {{ .name }}}
  {{- toYaml $.Values.autoscaling | nindent 2 }}
  metrics:
    - type: ContainerResource
      containerResource:
        container: redis
        name: cpu
        target: {type: Utilization, averageUtilization: 65}
    # Two thirds of maxmemory. So a broker leaves only if the others have room for its messages.
    - type: ContainerResource
      containerResource:
        container: redis
        name: memory
        target: {type: AverageValue, averageValue: {{ div (include "fleet.mebibytes" $.Values.redis.maxmemory | mul 2) 3 }}Mi}
  behavior:
    scaleDown:
      # One drain at a time.
      policies: [{type: Pods, value: 1, periodSeconds: {{ add $.Values.drainTimeout 45 }}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- $metadata }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
{{- end }}
