{{- if include "fleet.hasDashboard" . }}
{{- $labels := print (include "fleet.labels" .) "\napp.kubernetes.io/component: dashboard" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-dashboard
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels | nindent 8 }}
        {{ include "fleet.memberLabel" . }}
      annotations: {{- include "fleet.podAnnotations" . | nindent 8 }}
    spec:
      {{- include "fleet.podSettings" . | nindent 6 }}
      containers:
        - name: dashboard
          {{- include "fleet.cli" . | nindent 10 }}
          args: [serve, "--http=0.0.0.0:8080"]
          ports: [{name: http, containerPort: 8080}]
          readinessProbe:
            httpGet: {path: /, port: http}
            initialDelaySeconds: 3
      volumes: {{- include "fleet.volume" . | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-dashboard
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports: [{name: http, port: 8080}]
{{- end }}
