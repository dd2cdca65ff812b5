# In each test, the alert must fire for the instance or bucket `bad` and stay quiet for `good`.
rule_files: [alerts.yml]
tests:
  - name: DynamoRequestsFail
    interval: 1m
    input_series:
      # One working scrape target keeps DynamoAllNodesDown quiet.
      - &scraped {series: 'up{job="dynamo", instance="good"}', values: '1x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="bad", outcome="ok"}', values: '0+1000x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="bad", outcome="failed"}', values: '0+7x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="bad", outcome="unknown"}', values: '0+7x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="bad", outcome="invalid"}', values: '0+900x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="good", outcome="ok"}', values: '0+1000x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="good", outcome="failed"}', values: '0+7x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="good", outcome="unknown"}', values: '0x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="good", outcome="invalid"}', values: '0+900x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoRequestsFail", instance="bad"}', value: 1}]

  - name: DynamoSlaMissed
    interval: 1m
    input_series:
      - *scraped
      # Only slow and failed requests together break the SLA.
      - {series: 'dynamo_sla_target_ratio{job="dynamo", instance="a", bucket="bad"}', values: '0.999x90'}
      - {series: 'dynamo_sla_target_ratio{job="dynamo", instance="b", bucket="bad"}', values: '0.999x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", instance="a", bucket="bad", outcome="in_time"}', values: '0+10000x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", instance="a", bucket="bad", outcome="slow"}', values: '0+6x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", instance="b", bucket="bad", outcome="failed"}', values: '0+6x90'}
      # One node alone would miss it, but the cluster does not.
      - {series: 'dynamo_sla_target_ratio{job="dynamo", instance="a", bucket="good"}', values: '0.999x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", instance="a", bucket="good", outcome="in_time"}', values: '0+10000x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", instance="b", bucket="good", outcome="slow"}', values: '0+9x90'}
      # Three misses are too few.
      - {series: 'dynamo_sla_target_ratio{job="dynamo", instance="a", bucket="quiet"}', values: '0.999x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", instance="a", bucket="quiet", outcome="in_time"}', values: '0+10x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", instance="a", bucket="quiet", outcome="slow"}', values: '0x76 3x12'}
    promql_expr_test:
      - expr: count by (alertname, bucket) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoSlaMissed", bucket="bad"}', value: 1}]

  - name: DynamoStorageStopped
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_storage_stopped{job="dynamo", instance="bad"}', values: '1x90'}
      - {series: 'dynamo_storage_stopped{job="dynamo", instance="good"}', values: '0x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoStorageStopped", instance="bad"}', value: 1}]

  - name: DynamoDiskFallsBehind
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_storage_stalled_seconds_total{job="dynamo", instance="bad"}', values: '0+6x90'}
      - {series: 'dynamo_commit_delay_seconds{job="dynamo", instance="bad-delay"}', values: '1x90'}
      - {series: 'dynamo_puts_refused_slow_disk_total{job="dynamo", instance="bad-refusals"}', values: '0+1x90'}
      - {series: 'dynamo_storage_stalled_seconds_total{job="dynamo", instance="good"}', values: '0+1x90'}
      - {series: 'dynamo_commit_delay_seconds{job="dynamo", instance="good"}', values: '0x77 60 0x12'}
      - {series: 'dynamo_puts_refused_slow_disk_total{job="dynamo", instance="good"}', values: '0x77 500x12'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoDiskFallsBehind", instance="bad"}', value: 1}
          - {labels: '{alertname="DynamoDiskFallsBehind", instance="bad-delay"}', value: 1}
          - {labels: '{alertname="DynamoDiskFallsBehind", instance="bad-refusals"}', value: 1}

  - name: DynamoNodeDown
    interval: 1m
    input_series:
      - {series: 'up{job="dynamo", instance="bad"}', values: '0x90'}
      - {series: 'up{job="dynamo", instance="good"}', values: '1x78 0 0 1x10'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoNodeDown", instance="bad"}', value: 1}]

  - name: DynamoMemberDown
    interval: 1m
    input_series:
      # The down member has no scrape target.
      - {series: 'up{job="dynamo", namespace="bad", instance="a"}', values: '1x90'}
      - {series: 'dynamo_members{job="dynamo", namespace="bad", instance="a", liveness="down"}', values: '1x90'}
      # DynamoNodeDown already reports the down member.
      - {series: 'up{job="dynamo", namespace="reported", instance="a"}', values: '1x90'}
      - {series: 'up{job="dynamo", namespace="reported", instance="b"}', values: '1x90'}
      - {series: 'up{job="dynamo", namespace="reported", instance="c"}', values: '0x90'}
      - {series: 'dynamo_members{job="dynamo", namespace="reported", instance="a", liveness="down"}', values: '1x90'}
      - {series: 'dynamo_members{job="dynamo", namespace="reported", instance="b", liveness="down"}', values: '1x90'}
      # Only one of two down members has a scrape target.
      - {series: 'up{job="dynamo", namespace="both", instance="a"}', values: '1x90'}
      - {series: 'up{job="dynamo", namespace="both", instance="b"}', values: '0x90'}
      - {series: 'dynamo_members{job="dynamo", namespace="both", instance="a", liveness="down"}', values: '2x90'}
      # A member restarts.
      - {series: 'up{job="dynamo", namespace="good", instance="a"}', values: '1x90'}
      - {series: 'dynamo_members{job="dynamo", namespace="good", instance="a", liveness="down"}', values: '0x78 1 1 0x10'}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoMemberDown", namespace="bad"}', value: 1}
          - {labels: '{alertname="DynamoNodeDown", namespace="reported"}', value: 1}
          - {labels: '{alertname="DynamoMemberDown", namespace="both"}', value: 1}
          - {labels: '{alertname="DynamoNodeDown", namespace="both"}', value: 1}

  - name: DynamoAllNodesDown when all scrapes fail
    interval: 1m
    input_series:
      - {series: 'up{job="dynamo", namespace="bad", instance="a"}', values: '1x9 0x20'}
      - {series: 'up{job="dynamo", namespace="good", instance="a"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (alertname, namespace, severity) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples: []
      - expr: count by (alertname, namespace, severity) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="DynamoAllNodesDown", namespace="bad", severity="critical"}', value: 1}
          - {labels: '{alertname="DynamoNodeDown", namespace="bad", severity="warning"}', value: 1}

  - name: DynamoAllNodesDown when all targets vanish
    interval: 1m
    input_series:
      - {series: 'up{job="dynamo", instance="a"}', values: '1x9 stale _x9 1x10'}
      - {series: 'up{job="other", instance="a"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="DynamoAllNodesDown", severity="critical"}', value: 1}
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []

  - name: DynamoClusterNeedsAction
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="values_diverge", level="act"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", instance="b", kind="values_diverge", level="act"}', values: '1x90'}
      # Warnings, brief findings and findings with their own rule do not fire this alert.
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="disk_low", level="look"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="files_damaged", level="look"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="keys_unreadable", level="act"}', values: '_x78 1x3'}
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="requests_fail", level="act"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="disk_failed", level="act"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="sla_missed", level="act"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="puts_refused", level="act"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname, kind) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoClusterNeedsAction", kind="values_diverge"}', value: 1}

  - name: DynamoMemberUnreachable
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_members_unreachable{job="dynamo", instance="bad"}', values: '1x90'}
      - {series: 'dynamo_members{job="dynamo", instance="bad", liveness="down"}', values: '0x90'}
      - {series: 'dynamo_members_unreachable{job="dynamo", instance="good"}', values: '1x90'}
      - {series: 'dynamo_members{job="dynamo", instance="good", liveness="down"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoMemberUnreachable", instance="bad"}', value: 1}
          - {labels: '{alertname="DynamoMemberDown"}', value: 1}

  - name: DynamoRequestsSlow
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="bad", operation="get", outcome="ok", le="0.25"}', values: '0+980x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="bad", operation="get", outcome="ok", le="0.5"}', values: '0+1000x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="bad", operation="get", outcome="ok", le="+Inf"}', values: '0+1000x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="good", operation="get", outcome="ok", le="0.25"}', values: '0+995x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="good", operation="get", outcome="ok", le="0.5"}', values: '0+1000x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="good", operation="get", outcome="ok", le="+Inf"}', values: '0+1000x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoRequestsSlow", instance="bad"}', value: 1}]

  - name: DynamoDiskFillsUp
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_storage_free_bytes{job="dynamo", instance="bad"}', values: '4000-10x90'}
      - {series: 'dynamo_storage_free_bytes_min{job="dynamo", instance="bad"}', values: '100x90'}
      - {series: 'dynamo_storage_free_bytes{job="dynamo", instance="good"}', values: '4000-1x90'}
      - {series: 'dynamo_storage_free_bytes_min{job="dynamo", instance="good"}', values: '100x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoDiskFillsUp", instance="bad"}', value: 1}]

  - name: DynamoHintSpaceHalfFull
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_hint_space_bytes{job="dynamo", instance="bad"}', values: '51x90'}
      - {series: 'dynamo_hint_space_bytes_max{job="dynamo", instance="bad"}', values: '100x90'}
      - {series: 'dynamo_hint_space_bytes{job="dynamo", instance="good"}', values: '50x90'}
      - {series: 'dynamo_hint_space_bytes_max{job="dynamo", instance="good"}', values: '100x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoHintSpaceHalfFull", instance="bad"}', value: 1}]

  - name: DynamoHintsNotDelivered
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_hints{job="dynamo", instance="bad", node="c"}', values: '5x90'}
      - {series: 'dynamo_hints_delivered_total{job="dynamo", instance="bad"}', values: '0x90'}
      - {series: 'dynamo_members_unreachable{job="dynamo", instance="bad"}', values: '0x90'}
      - {series: 'dynamo_hints{job="dynamo", instance="good", node="c"}', values: '5x90'}
      - {series: 'dynamo_hints_delivered_total{job="dynamo", instance="good"}', values: '0x90'}
      - {series: 'dynamo_members_unreachable{job="dynamo", instance="good"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoHintsNotDelivered", instance="bad"}', value: 1}]

  - name: DynamoRefillStalled
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_incomplete_partitions{job="dynamo", instance="bad"}', values: '5x90'}
      - {series: 'dynamo_members_unreachable{job="dynamo", instance="bad"}', values: '0x90'}
      - {series: 'dynamo_incomplete_partitions{job="dynamo", instance="good"}', values: '100-1x90'}
      - {series: 'dynamo_members_unreachable{job="dynamo", instance="good"}', values: '0x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoRefillStalled", instance="bad"}', value: 1}]

  - name: DynamoTransfersStalled
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_unsettled_partitions{job="dynamo", instance="bad"}', values: '5x90'}
      - {series: 'dynamo_unsettled_partitions{job="dynamo", instance="good"}', values: '100-1x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoTransfersStalled", instance="bad"}', value: 1}]

  - name: DynamoExpiryStalled
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_settled_age_seconds{job="dynamo", instance="bad"}', values: '640+60x90'}
      - {series: 'dynamo_settled_age_seconds{job="dynamo", instance="good"}', values: '640x60 640+60x30'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoExpiryStalled", instance="bad"}', value: 1}]

  - name: DynamoCorruptRows
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_rows_damaged_total{job="dynamo", instance="bad"}', values: '0x50 1x40'}
      - {series: 'dynamo_rows_damaged_total{job="dynamo", instance="good"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoCorruptRows", instance="bad"}', value: 1}]

  - name: DynamoCorruptFiles
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_storage_files_damaged{job="dynamo", instance="bad"}', values: '0x50 1x40'}
      - {series: 'dynamo_storage_files_damaged{job="dynamo", instance="good"}', values: '0x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoCorruptFiles", instance="bad"}', value: 1}]

  - name: DynamoDamagedMessages
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_gossip_refused_total{job="dynamo", instance="bad"}', values: '1x90'}
      - {series: 'dynamo_datagrams_refused_total{job="dynamo", instance="bad"}', values: '0+1x90'}
      - {series: 'dynamo_gossip_refused_total{job="dynamo", instance="good"}', values: '1x90'}
      - {series: 'dynamo_datagrams_refused_total{job="dynamo", instance="good"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoDamagedMessages", instance="bad"}', value: 1}]

  - name: DynamoClockWrong
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_clock_offset_seconds{job="dynamo", instance="bad"}', values: '-2x90'}
      - {series: 'dynamo_clock_offset_seconds{job="dynamo", instance="good"}', values: '0.5x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoClockWrong", instance="bad"}', value: 1}]

  - name: DynamoNodeLagging
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_local_health{job="dynamo", instance="bad"}', values: '1x90'}
      - {series: 'dynamo_local_health{job="dynamo", instance="good"}', values: '0x75 3x5 0x10'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoNodeLagging", instance="bad"}', value: 1}]

  - name: DynamoCertificateExpires
    interval: 1m
    input_series:
      - *scraped
      # The test's clock begins at 0. After 80 minutes, a minute less and a minute more than 30 days are left.
      - {series: 'dynamo_certificate_expiry_timestamp_seconds{job="dynamo", instance="bad", certificate="https"}', values: '2596740x90'}
      - {series: 'dynamo_certificate_expiry_timestamp_seconds{job="dynamo", instance="good", certificate="https"}', values: '2596860x90'}
      - {series: 'dynamo_certificate_expiry_timestamp_seconds{job="dynamo", instance="short-lived", certificate="https"}', values: '518400x90'}
      - {series: 'dynamo_certificate_renewal_timestamp_seconds{job="dynamo", instance="short-lived", certificate="https"}', values: '345600x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DynamoCertificateExpires", instance="bad"}', value: 1}]

  - name: DynamoOperationFails
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="bad", operation="get", outcome="ok"}', values: '0+10000x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="bad", operation="list", outcome="failed"}', values: '0+5x90'}
      # One failure every four minutes is too few for DynamoRequestsFail.
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="bad-idle", operation="put", outcome="ok"}', values: '0+5x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="bad-idle", operation="put", outcome="unknown"}', values: '0x62 1x3 2x3 3x3 4x3 5x3'}
      # A single write is interrupted.
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="idle", operation="put", outcome="ok"}', values: '0+5x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="idle", operation="put", outcome="unknown"}', values: '0x76 1x13'}
      # One burst, shortly before the evaluation.
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="good", operation="get", outcome="ok"}', values: '0+10000x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="good", operation="list", outcome="failed"}', values: '0x75 20x14'}
    promql_expr_test:
      - expr: count by (alertname, instance, operation) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoOperationFails", instance="bad", operation="list"}', value: 1}
          - {labels: '{alertname="DynamoOperationFails", instance="bad-idle", operation="put"}', value: 1}

  - name: DynamoClusterNeedsAttention
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="handoff_stalled", level="look"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", instance="b", kind="handoff_stalled", level="look"}', values: '1x90'}
      # Brief findings and findings with their own rule do not fire this alert.
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="node_silent", level="look"}', values: '_x60 1x29'}
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="node_down", level="look"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", instance="a", kind="expiry_stalled", level="look"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname, kind) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoClusterNeedsAttention", kind="handoff_stalled"}', value: 1}

  - name: DynamoDiskMetricsMissing
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_storage_free_bytes_min{job="dynamo", instance="bad"}', values: '100x90'}
      - {series: 'dynamo_storage_free_bytes_min{job="dynamo", instance="good"}', values: '100x90'}
      - {series: 'dynamo_storage_free_bytes{job="dynamo", instance="good"}', values: '4000x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoDiskMetricsMissing", instance="bad"}', value: 1}

  - name: DynamoRequestsSlow ignores listings and change feeds
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="bad", operation="multi_get", outcome="ok", le="0.5"}', values: '0+10x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="bad", operation="multi_get", outcome="ok", le="+Inf"}', values: '0+10x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="good", operation="list", outcome="ok", le="0.5"}', values: '0+10x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="good", operation="list", outcome="ok", le="+Inf"}', values: '0+10x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="good", operation="changes", outcome="ok", le="0.5"}', values: '0+10x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="good", operation="changes", outcome="ok", le="+Inf"}', values: '0+10x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoRequestsSlow", instance="bad"}', value: 1}

  - name: DynamoCorruptRows when a node finds them at its start
    interval: 1m
    input_series:
      - *scraped
      - {series: 'process_start_time_seconds{job="dynamo", instance="bad"}', values: '_x70 4200x20'}
      - {series: 'dynamo_rows_damaged_total{job="dynamo", instance="bad"}', values: '_x70 1x20'}
      - {series: 'process_start_time_seconds{job="dynamo", instance="bad-meta"}', values: '_x70 4200x20'}
      - {series: 'dynamo_meta_rows_damaged_total{job="dynamo", instance="bad-meta"}', values: '_x70 1x20'}
      - {series: 'process_start_time_seconds{job="dynamo", instance="restarted"}', values: '_x70 4200x20'}
      - {series: 'dynamo_meta_rows_damaged_total{job="dynamo", instance="restarted"}', values: '_x70 0x20'}
      - {series: 'process_start_time_seconds{job="dynamo", instance="good"}', values: '0x90'}
      - {series: 'dynamo_meta_rows_damaged_total{job="dynamo", instance="good"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoCorruptRows", instance="bad"}', value: 1}
          - {labels: '{alertname="DynamoCorruptRows", instance="bad-meta"}', value: 1}

  - name: DynamoDamagedMessages for each kind of message, but not for a join
    interval: 1m
    input_series:
      - *scraped
      - {series: 'dynamo_gossip_refused_total{job="dynamo", instance="bad-gossip"}', values: '0x70 1x19'}
      - {series: 'dynamo_undecodable_peer_frames_total{job="dynamo", instance="bad-frame"}', values: '0x70 1x19'}
      - {series: 'dynamo_datagrams_from_non_members_total{job="dynamo", instance="good"}', values: '0x70 1x19'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoDamagedMessages", instance="bad-gossip"}', value: 1}
          - {labels: '{alertname="DynamoDamagedMessages", instance="bad-frame"}', value: 1}

  - name: Nodes of two clusters with the same instance name
    interval: 1m
    input_series:
      - *scraped
      # The busy node must not hide the failures and the latency of the other node.
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="a", namespace="bad", outcome="ok"}', values: '0+95x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="a", namespace="bad", outcome="failed"}', values: '0+5x90'}
      - {series: 'dynamo_request_seconds_count{job="dynamo", instance="a", namespace="good", outcome="ok"}', values: '0+100000x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="a", namespace="bad", operation="get", outcome="ok", le="0.25"}', values: '0x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="a", namespace="bad", operation="get", outcome="ok", le="0.5"}', values: '0+95x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="a", namespace="bad", operation="get", outcome="ok", le="+Inf"}', values: '0+95x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="a", namespace="good", operation="get", outcome="ok", le="0.25"}', values: '0+100000x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="a", namespace="good", operation="get", outcome="ok", le="0.5"}', values: '0+100000x90'}
      - {series: 'dynamo_request_seconds_bucket{job="dynamo", instance="a", namespace="good", operation="get", outcome="ok", le="+Inf"}', values: '0+100000x90'}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoRequestsFail", namespace="bad"}', value: 1}
          - {labels: '{alertname="DynamoRequestsSlow", namespace="bad"}', value: 1}

  - name: Repair in two clusters with the same instance name
    interval: 1m
    input_series:
      - *scraped
      # The cluster `cut` has a broken link, which explains its hints and its incomplete partitions.
      - {series: 'dynamo_members_unreachable{job="dynamo", instance="a", namespace="bad"}', values: '0x90'}
      - {series: 'dynamo_members{job="dynamo", instance="a", namespace="bad", liveness="down"}', values: '0x90'}
      - {series: 'dynamo_hints{job="dynamo", instance="a", namespace="bad", node="c"}', values: '5x90'}
      - {series: 'dynamo_hints_delivered_total{job="dynamo", instance="a", namespace="bad"}', values: '0x90'}
      - {series: 'dynamo_incomplete_partitions{job="dynamo", instance="a", namespace="bad"}', values: '5x90'}
      - {series: 'dynamo_members_unreachable{job="dynamo", instance="a", namespace="cut"}', values: '1x90'}
      - {series: 'dynamo_members{job="dynamo", instance="a", namespace="cut", liveness="down"}', values: '0x90'}
      - {series: 'dynamo_hints{job="dynamo", instance="a", namespace="cut", node="c"}', values: '5x90'}
      - {series: 'dynamo_hints_delivered_total{job="dynamo", instance="a", namespace="cut"}', values: '0x90'}
      - {series: 'dynamo_incomplete_partitions{job="dynamo", instance="a", namespace="cut"}', values: '5x90'}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoHintsNotDelivered", namespace="bad"}', value: 1}
          - {labels: '{alertname="DynamoRefillStalled", namespace="bad"}', value: 1}
          - {labels: '{alertname="DynamoMemberUnreachable", namespace="cut"}', value: 1}

  - name: Each cluster label separates SLAs and findings
    interval: 1m
    input_series:
      - *scraped
      # The cluster without labels is busy and healthy.
      - {series: 'dynamo_sla_target_ratio{job="dynamo", instance="good", bucket="b"}', values: '0.9x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", instance="good", bucket="b", outcome="in_time"}', values: '0+100000x90'}
      - {series: 'dynamo_sla_target_ratio{job="dynamo", namespace="bad", bucket="b"}', values: '0.999x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", namespace="bad", bucket="b", outcome="slow"}', values: '0+6x90'}
      - {series: 'dynamo_health_finding{job="dynamo", namespace="bad", kind="disk_full", level="act"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", namespace="bad", kind="one_copy", level="look"}', values: '1x90'}
      - {series: 'dynamo_sla_target_ratio{job="dynamo", cluster="bad", bucket="b"}', values: '0.999x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", cluster="bad", bucket="b", outcome="slow"}', values: '0+6x90'}
      - {series: 'dynamo_health_finding{job="dynamo", cluster="bad", kind="disk_full", level="act"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", cluster="bad", kind="one_copy", level="look"}', values: '1x90'}
      - {series: 'dynamo_sla_target_ratio{job="dynamo", dynamo_cluster="bad", bucket="b"}', values: '0.999x90'}
      - {series: 'dynamo_sla_requests_total{job="dynamo", dynamo_cluster="bad", bucket="b", outcome="slow"}', values: '0+6x90'}
      - {series: 'dynamo_health_finding{job="dynamo", dynamo_cluster="bad", kind="disk_full", level="act"}', values: '1x90'}
      - {series: 'dynamo_health_finding{job="dynamo", dynamo_cluster="bad", kind="one_copy", level="look"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname, namespace, cluster, dynamo_cluster) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoSlaMissed", namespace="bad"}', value: 1}
          - {labels: '{alertname="DynamoSlaMissed", cluster="bad"}', value: 1}
          - {labels: '{alertname="DynamoSlaMissed", dynamo_cluster="bad"}', value: 1}
          - {labels: '{alertname="DynamoClusterNeedsAction", namespace="bad"}', value: 1}
          - {labels: '{alertname="DynamoClusterNeedsAction", cluster="bad"}', value: 1}
          - {labels: '{alertname="DynamoClusterNeedsAction", dynamo_cluster="bad"}', value: 1}
          - {labels: '{alertname="DynamoClusterNeedsAttention", namespace="bad"}', value: 1}
          - {labels: '{alertname="DynamoClusterNeedsAttention", cluster="bad"}', value: 1}
          - {labels: '{alertname="DynamoClusterNeedsAttention", dynamo_cluster="bad"}', value: 1}

  - name: Each cluster label separates down nodes
    interval: 1m
    input_series:
      - *scraped
      - {series: 'up{job="dynamo", namespace="down"}', values: '0x90'}
      - {series: 'up{job="dynamo", cluster="down"}', values: '0x90'}
      - {series: 'up{job="dynamo", dynamo_cluster="down"}', values: '0x90'}
      # The failing targets of the other clusters must not explain these down members.
      - {series: 'up{job="dynamo", namespace="bad"}', values: '1x90'}
      - {series: 'dynamo_members{job="dynamo", namespace="bad", liveness="down"}', values: '1x90'}
      - {series: 'up{job="dynamo", cluster="bad"}', values: '1x90'}
      - {series: 'dynamo_members{job="dynamo", cluster="bad", liveness="down"}', values: '1x90'}
      - {series: 'up{job="dynamo", dynamo_cluster="bad"}', values: '1x90'}
      - {series: 'dynamo_members{job="dynamo", dynamo_cluster="bad", liveness="down"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname, namespace, cluster, dynamo_cluster) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="DynamoAllNodesDown", namespace="down"}', value: 1}
          - {labels: '{alertname="DynamoAllNodesDown", cluster="down"}', value: 1}
          - {labels: '{alertname="DynamoAllNodesDown", dynamo_cluster="down"}', value: 1}
          - {labels: '{alertname="DynamoNodeDown", namespace="down"}', value: 1}
          - {labels: '{alertname="DynamoNodeDown", cluster="down"}', value: 1}
          - {labels: '{alertname="DynamoNodeDown", dynamo_cluster="down"}', value: 1}
          - {labels: '{alertname="DynamoMemberDown", namespace="bad"}', value: 1}
          - {labels: '{alertname="DynamoMemberDown", cluster="bad"}', value: 1}
          - {labels: '{alertname="DynamoMemberDown", dynamo_cluster="bad"}', value: 1}
