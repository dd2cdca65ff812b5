{{- $grafana := .Values.grafana | default dict }}
{{- with $grafana.dashboard }}
{{- $_ := required "`grafana.dashboard` is not a JSON dashboard; use --set-file" (fromJson .).panels }}
{{- $nodes := fromYaml (include "dynamo.labels" (list $ "node")) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-dashboard
  labels: {{ toJson (merge $nodes ($grafana.labels | default (dict "grafana_dashboard" "1"))) }}
data:
  dynamo.json: {{ toJson . }}
{{- end }}
