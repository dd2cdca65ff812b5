# Alert rules for Dynamo. docs/operate/monitoring.md explains how to load them.
#
# Several clusters may share a Prometheus, even with equal instance names. A rule about one node therefore keeps all
# target labels, by `without` and `ignoring`. A rule about a cluster groups by job, namespace, cluster and dynamo_cluster.
groups:
  - name: dynamo
    rules:
      # A few forwarded writes fail whenever a peer dies. Fewer than five failures count only if they recur: see the next rule.
      - alert: DynamoRequestsFail
        expr: |
          (sum without (operation, protocol, outcome) (increase(dynamo_request_seconds_count{outcome=~"failed|unknown"}[5m])) >= 5)
          / sum without (operation, protocol, outcome) (increase(dynamo_request_seconds_count{outcome!="invalid"}[5m])) > 0.01
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "More than 1 % of reads and writes fail at {{ $labels.instance }}."
          reason: Quorums hide the loss of one node, so failures mean several faults or overload.
          first_step: Find the most frequent kind in dynamo_request_problems_total, and look it up in docs/use/errors.md.

      # `for` exceeds the window, so a single burst, such as the requests that a restart interrupts, does not count.
      - alert: DynamoOperationFails
        expr: |
          sum without (protocol, outcome) (rate(dynamo_request_seconds_count{outcome=~"failed|unknown"}[5m]))
          / sum without (protocol, outcome) (rate(dynamo_request_seconds_count{outcome!="invalid"}[5m])) > 0.01
          unless ignoring (operation, alertname, alertstate, severity) ALERTS{alertname="DynamoRequestsFail", alertstate="firing"}
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "More than 1 % of the {{ $labels.operation }} requests fail at {{ $labels.instance }}."
          reason: The failures keep recurring, although they are few compared with all requests or the node is nearly idle.
          first_step: Find the operation's most frequent kind in dynamo_request_problems_total, and look it up in docs/use/errors.md.

      - alert: DynamoStorageStopped
        expr: dynamo_storage_stopped == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has stopped writing."
          reason: A write or sync failed, and the node stores nothing until it restarts.
          first_step: Read the error in the node's log. Repair or replace the disk, then restart the node.

      # The requests of all nodes count together. Fewer than five misses decide nothing.
      - alert: DynamoSlaMissed
        expr: |
          (sum by (job, namespace, cluster, dynamo_cluster, bucket) (increase(dynamo_sla_requests_total{outcome!="in_time"}[5m])) >= 5)
          / sum by (job, namespace, cluster, dynamo_cluster, bucket) (increase(dynamo_sla_requests_total[5m]))
          > 1 - max by (job, namespace, cluster, dynamo_cluster, bucket) (dynamo_sla_target_ratio)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Bucket {{ $labels.bucket }} misses its SLA."
          reason: More of its gets and writes are slow or fail than its owners have allowed.
          first_step: Run `dynamo cluster health`. If no fault explains the misses, run `dynamo bucket advise {{ $labels.bucket }}`.

      # The excluded findings have their own rules, with thresholds that you can adjust.
      - alert: DynamoClusterNeedsAction
        expr: |
          max by (job, namespace, cluster, dynamo_cluster, kind) (
            dynamo_health_finding{level="act", kind!~"requests_fail|disk_failed|sla_missed|puts_refused"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The cluster reports the health finding {{ $labels.kind }}."
          reason: Findings with the level `act` affect clients, even if few requests are failing now.
          first_step: Run `dynamo cluster health`, which explains the finding and suggests a fix.

      # The excluded findings have their own rules here too.
      - alert: DynamoClusterNeedsAttention
        expr: |
          max by (job, namespace, cluster, dynamo_cluster, kind) (
            dynamo_health_finding{level="look", kind!~"node_down|network_cut|link_cut|disk_behind|disk_low|hint_space_low",
              kind!~"transfer_stalled|refill_stalled|expiry_stalled|certificate_expires|sla_missed_in_hour|files_damaged"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has reported the health finding {{ $labels.kind }} for 30 minutes."
          reason: The cluster still serves its clients, but the problem has not resolved itself.
          first_step: Run `dynamo cluster health`, which explains the finding and suggests a fix.

      # Service discovery removes the targets of deleted pods, so `up` may be absent instead of 0.
      - alert: DynamoAllNodesDown
        expr: max by (job, namespace, cluster, dynamo_cluster) (up{job="dynamo"}) == 0 or absent(up{job="dynamo"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any node of the cluster.
          reason: Either the whole cluster is down, or it is running without monitoring.
          first_step: Run `dynamo cluster`. Start the nodes if they are down; otherwise check the scrape job's name, targets and token.

      - alert: DynamoNodeDown
        expr: up{job="dynamo"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          reason: If the node is down, its keys have one replica fewer, and a second failure can make reads fail.
          first_step: Run `dynamo cluster`. Start the node if it is down; otherwise check the address and the token.

      # Fires only if more members are down than DynamoNodeDown reports.
      - alert: DynamoMemberDown
        expr: |
          max by (job, namespace, cluster, dynamo_cluster) (dynamo_members{liveness="down"})
          > sum by (job, namespace, cluster, dynamo_cluster) (1 - up{job="dynamo"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A member is marked as down, but has no failing scrape target.
          reason: The member's keys have one replica fewer. It either has no scrape target, or is disconnected from its peers.
          first_step: Run `dynamo cluster` to identify the member. Look for a pending or missing pod, or a network partition.

      - alert: DynamoMemberUnreachable
        expr: dynamo_members_unreachable > ignoring (liveness) dynamo_members{liveness="down"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a member that is not down."
          reason: Other nodes reach the member, so a single link is broken.
          first_step: Ask the node's /readyz for the member's name, and check that UDP passes in both directions.

      # Listings and change feeds may take long on a healthy node.
      - alert: DynamoRequestsSlow
        expr: |
          histogram_quantile(0.99, sum without (operation, protocol, outcome) (
            rate(dynamo_request_seconds_bucket{outcome="ok", operation=~"get|multi_get|put|delete"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 1 % of reads and writes take over 250 ms at {{ $labels.instance }}."
          reason: Latency rises before requests time out.
          first_step: Compare the nodes. Check the disk and CPU of a single slow node; add a node if all are slow.

      # A trend counts only once there is an hour of samples.
      - alert: DynamoDiskFillsUp
        expr: |
          dynamo_storage_free_bytes < 2 * dynamo_storage_free_bytes_min
          or predict_linear(dynamo_storage_free_bytes[6h], 6 * 3600) < dynamo_storage_free_bytes_min
            and dynamo_storage_free_bytes offset 1h
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full, or will be within six hours."
          reason: Below storage.free_bytes_min the node refuses writes.
          first_step: Free space, or add a node.

      # A node always reports its reserve, but omits the other figures of the disk if it cannot read them.
      - alert: DynamoDiskMetricsMissing
        expr: dynamo_storage_free_bytes_min unless dynamo_storage_free_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not report its free disk space."
          reason: DynamoDiskFillsUp cannot fire for this node, and DynamoStorageStopped may not either.
          first_step: Read the node's log, and check that its data directory is still mounted.

      - alert: DynamoDiskFallsBehind
        expr: |
          rate(dynamo_storage_stalled_seconds_total[5m]) > 0.05
          or avg_over_time(dynamo_commit_delay_seconds[5m]) > 0.5
          or rate(dynamo_puts_refused_slow_disk_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Writes at {{ $labels.instance }} wait for a slow disk, or are refused because of one."
          reason: Puts are refused as overloaded once too few replicas can store them in time.
          first_step: Run `dynamo cluster health`, which names the disks. Write less, or add nodes or faster disks.

      - alert: DynamoHintSpaceHalfFull
        expr: dynamo_hint_space_bytes > dynamo_hint_space_bytes_max / 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The hint space of {{ $labels.instance }} is more than half full."
          reason: When the space is full, the node refuses writes that need a hint.
          first_step: Bring back or replace the members that dynamo_hints names.

      - alert: DynamoHintsNotDelivered
        expr: |
          sum without (node) (dynamo_hints) > 0
          and rate(dynamo_hints_delivered_total[5m]) == 0
          and dynamo_members_unreachable == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} hands over none of its hints although it reaches all members."
          reason: A replica lacks acknowledged writes, and the hints keep their space.
          first_step: Read the log of the member that dynamo_hints names; its disk may be full.

      - alert: DynamoRefillStalled
        expr: |
          dynamo_incomplete_partitions > 0 and changes(dynamo_incomplete_partitions[15m]) == 0
          and dynamo_members_unreachable == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not refill its incomplete partitions."
          reason: An incomplete copy does not count towards a read quorum.
          first_step: Read the node's log, and check whether the other replicas are incomplete too.

      - alert: DynamoTransfersStalled
        expr: dynamo_unsettled_partitions > 0 and changes(dynamo_unsettled_partitions[15m]) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen no transfer finish for 30 minutes."
          reason: A membership change ends only with its last transfer.
          first_step: Run `dynamo transfers`, which names the nodes that the transfers wait for.

      # An hour beyond the default of timing.settling_period.
      - alert: DynamoExpiryStalled
        expr: dynamo_settled_age_seconds > 4200
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has kept expired data for more than an hour."
          reason: Expired data is removed only after all nodes have stayed connected, so the disk may fill up.
          first_step: Run `dynamo cluster health`. Look for a node that is away or restarts often, and for transfers.

      # `increase` misses the rows that a starting node finds before its first scrape.
      - alert: DynamoCorruptRows
        expr: |
          increase(dynamo_rows_damaged_total[1h]) > 0
          or (dynamo_rows_damaged_total > 0 or dynamo_meta_rows_damaged_total > 0)
            and time() - process_start_time_seconds < 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found corrupt rows."
          reason: Other replicas repair the rows, but the disk or memory may be failing.
          first_step: Read the machine's kernel log and the disk's SMART data.

      - alert: DynamoCorruptFiles
        expr: dynamo_storage_files_damaged == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a corrupt database file."
          reason: Repairs and refills cannot pass the damage, so some keys may lack a copy.
          first_step: Check the disk, then rebuild the database as docs/operate/failures.md describes.

      - alert: DynamoDamagedMessages
        expr: |
          increase(dynamo_gossip_refused_total[15m]) > 0
          or increase(dynamo_datagrams_refused_total[15m]) > 0
          or increase(dynamo_undecodable_peer_frames_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} receives damaged messages from another node."
          reason: QUIC rules out the network, so the sender's memory or software is broken.
          first_step: Check the node that was changed last, or the only one without this alert.

      - alert: DynamoClockWrong
        expr: abs(dynamo_clock_offset_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the cluster's time by more than a second."
          reason: The cluster tolerates wrong clocks only while they are a minority.
          first_step: Synchronize the machine's clock, for example by NTP.

      - alert: DynamoNodeLagging
        expr: dynamo_local_health > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs late or misses answers."
          reason: The node detects failures more slowly, and the others may judge it down.
          first_step: Check the machine for CPU overload, swapping and packet loss.

      - alert: DynamoCertificateExpires
        # Nodes of release 0.1.2 have only the second metric.
        expr: (dynamo_certificate_renewal_timestamp_seconds or dynamo_certificate_expiry_timestamp_seconds - 30 * 86400) < time()
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} is due for renewal."
          reason: New connections fail once it has expired.
          first_step: Renew the certificate or replace the authority with dynamo-node renew.
