apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-doctor
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "fleet.labels" . | nindent 4 }}
    {{ include "fleet.memberLabel" . }}
  annotations:
    {{- include "fleet.podAnnotations" . | nindent 4 }}
    helm.sh/hook: test
spec:
  {{- include "fleet.podSettings" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: doctor
      {{- include "fleet.cli" . | nindent 6 }}
      args: [doctor, --expect={{ .Values.autoscaling.minReplicas }}, --wait=30]
  volumes: {{- include "fleet.volume" . | nindent 4 }}
