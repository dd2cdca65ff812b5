{{- $labels := include "dynamo.labels" (list . "node") -}}
# Gives each pod the name by which nodes and native clients reach it.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: quic, port: 7100, targetPort: quic, protocol: UDP}
    - {name: http, port: 8100, targetPort: http}
---
# Leads HTTP and Redis clients to the ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: http, port: 8100, targetPort: http}
    - {name: redis, port: 6379, targetPort: redis}
