# The addresses of the ready brokers, for service meshes and for `dns+`.
apiVersion: v1
kind: Service
metadata:
  {{- include "fleet.metadata" (list . "broker") | nindent 2 }}
  annotations:
    imqueue-fleet/immutable: {{ include "fleet.immutable" . }}
    imqueue-fleet/owner: {{ include "fleet.owner" . }}
spec:
  clusterIP: None
  selector: {{- include "fleet.brokerSelector" . | nindent 4 }}
  ports: [{name: redis, port: 6379, appProtocol: tcp}]
