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
  spec:
    {{- include "dynamo.pod" . | nindent 4 }}
    restartPolicy: Never
    containers:
      # `kubectl run` adds the arguments to the container that has the pod's name.
      - name: {{ .Release.Name }}-command
        {{- include "dynamo.client" . | nindent 8 }}
    volumes: {{- include "dynamo.clientVolumes" . | nindent 6 }}
