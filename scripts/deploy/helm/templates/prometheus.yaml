{{- $nodes := include "dynamo.labels" (list . "node") }}
{{- with .Values.prometheus }}
{{- $labels := merge (fromYaml $nodes) (.labels | default dict) }}
{{- with .tokenSecret }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $.Release.Name }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: {{- $nodes | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      authorization:
        credentials: {name: {{ quote . }}, key: token}
      {{- if $.Values.https }}
      scheme: https
      tlsConfig:
        serverName: {{ $.Release.Name }}.{{ $.Release.Namespace }}.svc
        ca:
          secret: {name: {{ $.Release.Name }}-client, key: ca.pem}
      {{- end }}
      relabelings:
        # The rules expect this job. A pod's address changes at each start, and its name does not.
        - {targetLabel: job, replacement: dynamo}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .rules }}
{{- $groups := required "`prometheus.rules` holds no rules; use --set-file" (fromYaml .rules).groups }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $.Release.Name }}
  labels: {{ toJson $labels }}
spec:
  groups:
    {{- include "dynamo.entries" $groups | indent 4 }}
    {{- if $.Values.backup.schedule }}
    {{- $job := printf "{namespace=%q, cronjob=\"%s-backup\"}" $.Release.Namespace $.Release.Name }}
    - name: dynamo-backup
      rules:
        - alert: DynamoBackupIsOld
          expr: |
            time() - (max(kube_cronjob_status_last_successful_time{{ $job }}) or max(kube_cronjob_created{{ $job }}))
            > {{ .backupAgeSeconds | default 93600 | int64 }}
          labels: {severity: warning}
          annotations:
            summary: The last whole backup of {{ $.Release.Name }} is too old.
            reason: A restore would lose all writes since then.
            first_step: Read the events and the log of the last Job of {{ $.Release.Name }}-backup.
    {{- end }}
{{- end }}
{{- end }}
