{{- $labels := include "dynamo.labels" (list . "command") -}}
# scripts/deploy/dynamo-in-pod.sh makes its pod from this template.
apiVersion: v1
kind: PodTemplate
metadata:
  name: {{ .Release.Name }}-command
  labels: {{- $labels | nindent 4 }}
template:
  metadata:
    labels: {{- $labels | nindent 6 }}
  spec: {{- include "dynamo.client" (list . (printf "%s-command" .Release.Name) list) | nindent 4 }}
