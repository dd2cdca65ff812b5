rule_files: [backup-alerts.yml]
tests:
  - name: DynamoBackupIsOld
    interval: 1m
    input_series:
      # The test's clock begins at 0, so these backups are 26 and 24 hours old when it starts.
      - {series: 'dynamo_backup_last_success_timestamp_seconds{job="node", instance="bad"}', values: '-93600x90'}
      - {series: 'dynamo_backup_last_success_timestamp_seconds{job="node", instance="good"}', values: '-86400x90'}
      - {series: 'dynamo_backup_last_success_timestamp_seconds{job="node", instance="first-run"}', values: '_x50 -999999x40'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoBackupIsOld", instance="bad"}', value: 1}]

  - name: DynamoBackupCopiesBuckets
    interval: 1m
    input_series:
      - {series: 'dynamo_backup_last_success_timestamp_seconds{instance="bad"}', values: '1x90'}
      - {series: 'dynamo_backup_copied_buckets{instance="bad"}', values: '2x90'}
      - {series: 'dynamo_backup_copied_buckets{instance="good"}', values: '0x90'}
      - {series: 'dynamo_backup_copied_buckets{instance="fixed"}', values: '1x70 0x20'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoBackupCopiesBuckets", instance="bad"}', value: 1}]

  - name: DynamoBackupMetricIsMissing
    interval: 1m
    input_series:
      - {series: 'dynamo_backup_last_success_timestamp_seconds{instance="good"}', values: '_x70 1x20'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples: [{labels: '{alertname="DynamoBackupMetricIsMissing"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: []

  - name: DynamoBackupIsOld after a mistake in the options
    interval: 1m
    input_series:
      # The test's clock begins at 0. With a real clock, the value 0 fires the alert after one hour.
      - {series: 'dynamo_backup_last_success_timestamp_seconds{instance="bad"}', values: '0x1700'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 28h
        exp_samples: [{labels: '{alertname="DynamoBackupIsOld", instance="bad"}', value: 1}]
