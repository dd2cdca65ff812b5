{{- $labels := include "dynamo.labels" (list . "backup") }}
{{- with .Values.backup.authority }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-s3
  labels: {{- $labels | nindent 4 }}
data:
  authority.pem: {{ toJson . }}
{{- end }}
{{- with .Values.backup }}
{{- if .schedule }}
{{- $destination := required "backups need the value `backup.destination`; set it to s3://BUCKET/PATH" .destination }}
{{- if not (or .secret .serviceAccountName .env) }}
  {{- fail "backups need the value `backup.secret`; name a Secret with the keys for S3, or set `backup.serviceAccountName`" }}
{{- end }}
{{- /* All attempts of a Job write to one folder, so each continues the one before it. */}}
{{- $arguments := list "backup" (printf "%s/$(JOB_NAME)" (trimSuffix "/" $destination)) }}
{{- if .incremental }}
  {{- $arguments = list "backup" $destination "--incremental" }}
  {{- with .fullEvery }}{{ $arguments = concat $arguments (list "--full-every" .) }}{{ end }}
  {{- with .keep }}{{ $arguments = concat $arguments (list "--keep" .) }}{{ end }}
  {{- if .requireSeries }}{{ $arguments = append $arguments "--require-series" }}{{ end }}
{{- else if or .fullEvery .keep .requireSeries }}
  {{- fail "`backup.fullEvery`, `backup.keep` and `backup.requireSeries` apply only to incremental backups; set `backup.incremental=true`" }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $.Release.Name }}-backup
  labels: {{- $labels | nindent 4 }}
spec:
  schedule: {{ quote .schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: {{ .deadlineSeconds | default 72000 | int64 }}
      template:
        metadata:
          labels: {{- $labels | nindent 12 }}
        spec: {{- include "dynamo.client" (list $ "backup" $arguments) | nindent 10 }}
{{- end }}
{{- end }}
