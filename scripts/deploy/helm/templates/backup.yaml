{{- if .Values.backup.schedule }}
{{- $labels := include "dynamo.labels" (list . "backup") }}
{{- $destination := required "backups need the value `backup.destination`; set it to s3://BUCKET/PATH" .Values.backup.destination }}
{{- $secret := required "backups need the value `backup.secret`; name a Secret with the keys for S3" .Values.backup.secret -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- $labels | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        metadata:
          labels: {{- $labels | nindent 12 }}
        spec:
          {{- include "dynamo.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "dynamo.client" . | nindent 14 }}
              # All attempts of a Job write to one folder, so each continues the one before it.
              args: [backup, {{ printf "%s/$(JOB_NAME)" (trimSuffix "/" $destination) | quote }}]
              env:
                - name: JOB_NAME
                  valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/job-name']"}}
              envFrom:
                - secretRef: {name: {{ quote $secret }}}
          volumes: {{- include "dynamo.clientVolumes" . | nindent 12 }}
{{- end }}
