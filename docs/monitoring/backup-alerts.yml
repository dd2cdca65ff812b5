# The alert rule for `dynamo backup --metrics-file`. docs/operate/backup.md explains the setup.
# The Helm chart has its own rule, which reads the status of the CronJob.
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
