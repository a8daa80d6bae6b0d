apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "fleet.metadata" (list . "broker") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "fleet.brokerSelector" . | nindent 6 }}
