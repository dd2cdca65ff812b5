{{- $labels := include "dynamo.labels" (list . "node") -}}
# With N = 3 and the default r and w, the cluster meets every quorum while one node is away.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
