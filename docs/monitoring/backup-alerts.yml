# The alert rules for `dynamo backup --metrics-file`. docs/operate/backup.md explains the setup.
# The Helm chart has its own rules, which read the status of the CronJob.
groups:
  - name: dynamo-backup
    rules:
      - alert: DynamoBackupIsOld
        # The threshold must exceed the interval between backups plus the duration of a full backup.
        expr: time() - dynamo_backup_last_success_timestamp_seconds > 26 * 3600
        # The metric is 0 until the first backup has finished.
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no successful backup to {{ $labels.destination }} from the last 26 hours."
          reason: A restore would lose all writes since the last successful backup.
          first_step: Run systemctl status dynamo-backup.timer and journalctl -u dynamo-backup on that machine.

      - alert: DynamoBackupMetricIsMissing
        # The timer was never enabled, the metrics file is not linked, or node_exporter is down.
        expr: absent(dynamo_backup_last_success_timestamp_seconds)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: No machine reports the time of its last backup.
          reason: Backups may have stopped, and DynamoBackupIsOld cannot fire without the metric.
          first_step: On the backup machine, check node_exporter, its link to backup.prom, and journalctl -u dynamo-backup.

      - alert: DynamoBackupCopiesBuckets
        expr: dynamo_backup_copied_buckets > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Every backup to {{ $labels.destination }} saves {{ $value }} of the buckets in full."
          reason: Their change feed is off or shorter than the interval between backups, so the retention keeps a full copy for each run.
          first_step: Run journalctl -u dynamo-backup to see the buckets and the space needed, then dynamo bucket set BUCKET --changes-seconds 172800.
