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
        # Distinguishes the releases of one namespace. The label `cluster` often identifies the Kubernetes cluster.
        - {targetLabel: dynamo_cluster, replacement: {{ quote $.Release.Name }}}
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
    {{- $release := dict "namespace" $.Release.Namespace "dynamo_cluster" $.Release.Name }}
    {{- if .tokenSecret }}
    - name: dynamo-targets
      rules:
        # The general rule notices missing targets only if no other release has any.
        - alert: DynamoAllNodesDown
          expr: |
            absent(up{job="dynamo", namespace={{ quote $.Release.Namespace }}, dynamo_cluster={{ quote $.Release.Name }}})
          for: 2m
          labels: {{ toJson (merge (dict "severity" "critical") $release) }}
          annotations:
            summary: Prometheus has no scrape target for {{ $.Release.Name }}.
            reason: Either the whole cluster is down, or it is running without monitoring.
            first_step: Check that the pods exist, and that Prometheus selects the PodMonitor {{ $.Release.Name }}.
    {{- end }}
    {{- if $.Values.backup.schedule }}
    {{- $job := printf "{namespace=%q, cronjob=\"%s-backup\"}" $.Release.Namespace $.Release.Name }}
    - name: dynamo-backup
      rules:
        - alert: DynamoBackupIsOld
          expr: |
            time() - (max(kube_cronjob_status_last_successful_time{{ $job }}) or max(kube_cronjob_created{{ $job }}))
            > {{ .backupAgeSeconds | default 93600 | int64 }}
          labels: {{ toJson (merge (dict "severity" "warning") $release) }}
          annotations:
            summary: The last whole backup of {{ $.Release.Name }} is too old.
            reason: A restore would lose all writes since then.
            first_step: Read the events and the log of the last Job of {{ $.Release.Name }}-backup.
        - alert: DynamoBackupMetricIsMissing
          expr: |
            absent(kube_cronjob_created{{ $job }})
          for: 1h
          labels: {{ toJson (merge (dict "severity" "warning") $release) }}
          annotations:
            summary: Prometheus has no metrics of the CronJob {{ $.Release.Name }}-backup.
            reason: DynamoBackupIsOld cannot fire without these metrics.
            first_step: Check that the CronJob exists, and that Prometheus scrapes kube-state-metrics.
    {{- end }}
{{- end }}
{{- end }}
