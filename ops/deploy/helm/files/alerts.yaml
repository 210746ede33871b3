# Alert rules.
#
#   critical   clients are affected or data is at risk: act now, also at night
#   warning    one more failure and it is critical, or it will be by tomorrow
#
# Each alert links to its runbook page. The rules treat each `job` as one
# cluster: scrape two clusters as two jobs. Thresholds fit nodes in one metropolis; for a continent raise the two latencies.
# The names of clusters' jobs begin with `jangbu`, those of publishers' jobs with `publish`, those of fraud detection
# with `fraud`, and those of a transparency log's writers and auditors with `tlog`. On Kubernetes, the name of
# the controller's job begins with `controller-jangbu`, and read replicas belong to their cluster's job.
# The critical alerts about one node leave out read replicas.
#
#   promtool check rules alerts.yaml && promtool test rules alerts.test.yaml
groups:
  - name: jangbu-availability
    rules:
      - alert: JangbuNodeDown
        expr: up{job=~"jangbu.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} doesn't answer"
          runbook_url: docs/operating/runbook/JangbuNodeDown.md

      - alert: JangbuNoLeader
        expr: |
          max by (job) (jangbu_raft_has_leader) == 0
            or max by (job) (jangbu_ready) == 0
            or sum by (job) (up{job=~"jangbu.*"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no leader confirmed by a quorum: no payments are possible"
          runbook_url: docs/operating/runbook/JangbuNoLeader.md

      - alert: JangbuPaymentsStalled
        # The leader is heard, so JangbuNoLeader doesn't see it.
        expr: max by (job) (jangbu_writes_available) == 0 and max by (job) (jangbu_ready) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has a leader that completes no writes: no payments are possible, balances can be read"
          runbook_url: docs/operating/runbook/JangbuPaymentsStalled.md

      - alert: JangbuQuorumMarginZero
        # The voters that confirm entries, beyond the majority that is needed.
        expr: sum by (job) (jangbu_raft_is_healthy_voter) - floor(max by (job) (jangbu_raft_voters) / 2) - 1 == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} stops if it loses another node"
          runbook_url: docs/operating/runbook/JangbuQuorumMarginZero.md

      - alert: JangbuNodeNotReady
        expr: jangbu_ready == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} runs but doesn't serve"
          runbook_url: docs/operating/runbook/JangbuNodeNotReady.md

      - alert: JangbuLeaderChanges
        expr: max by (job) (increase(jangbu_raft_leader_changes_total[15m])) > 4
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has changed its leader {{ $value | humanize }} times in 15 minutes"
          runbook_url: docs/operating/runbook/JangbuLeaderChanges.md

      - alert: JangbuRestarts
        expr: changes(process_start_time_seconds{job=~"jangbu.*"}[30m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} restarts repeatedly"
          runbook_url: docs/operating/runbook/JangbuRestarts.md

  - name: jangbu-money
    rules:
      - alert: JangbuReplicasDiverged
        expr: increase(jangbu_digest_mismatches_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "replicas of {{ $labels.job }} differ, reported by node {{ $labels.node }}"
          runbook_url: docs/operating/runbook/JangbuReplicasDiverged.md

      - alert: JangbuSnapshotRefused
        expr: |
          increase(jangbu_snapshots_refused_total[1h]) > 0
          unless on (job, node) jangbu_raft_is_read_replica == 1
        labels: { severity: critical }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} received a snapshot that can't be opened"
          runbook_url: docs/operating/runbook/JangbuSnapshotRefused.md

      - alert: JangbuStateDamaged
        expr: jangbu_state_damaged == 1
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "the state of node {{ $labels.node }} of {{ $labels.job }} is damaged, and not repaired yet"
          runbook_url: docs/operating/runbook/JangbuStateDamaged.md

      - alert: JangbuDamageRepaired
        expr: jangbu_state_repairs_recent > 0 or increase(jangbu_scrub_errors_total[1d]) > 0
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has repaired damaged data; check its disk"
          runbook_url: docs/operating/runbook/JangbuDamageRepaired.md

      - alert: JangbuInternalErrors
        expr: |
          sum by (job, node) (rate(jangbu_calls_total{code=~"Internal|DataLoss|Unknown"}[5m])) > 0
          unless on (job, node) jangbu_raft_is_read_replica == 1
        labels: { severity: critical }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has internal errors of its storage or Raft core"
          runbook_url: docs/operating/runbook/JangbuInternalErrors.md

      - alert: JangbuClockSkewExceeded
        expr: |
          jangbu_clock_skew_exceeded == 1
          unless on (job, node) jangbu_raft_is_read_replica == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "the clock of node {{ $labels.node }} of {{ $labels.job }} is wrong; it doesn't lead"
          runbook_url: docs/operating/runbook/JangbuClockSkewExceeded.md

      - alert: JangbuClockDrift
        # Seen by one node only, it is network latency; seen by two, it is that peer's clock.
        expr: count by (job, peer) (abs(jangbu_clock_offset_seconds) > 0.25) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the clock of node {{ $labels.peer }} of {{ $labels.job }} drifts"
          runbook_url: docs/operating/runbook/JangbuClockDrift.md

      - alert: JangbuLogTimeAhead
        # Two good clocks may differ by a second. The median: one node whose own clock is wrong doesn't decide.
        expr: quantile by (job) (0.5, jangbu_log_time_ahead_seconds) > 2
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "log time of {{ $labels.job }} is {{ $value | humanizeDuration }} ahead of the clocks"
          runbook_url: docs/operating/runbook/JangbuLogTimeAhead.md

      - alert: JangbuCertificateExpires
        expr: jangbu_certificate_expiry_timestamp_seconds - time() and jangbu_certificate_renewal_overdue == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} uses a certificate for {{ $labels.listener }} that expires in {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbook/JangbuCertificateExpires.md

      - alert: JangbuOidcKeysStale
        # `jangbu oidc keys --follow` fetches every 10 s. Raise the limit if you fetch less often than every 10 minutes.
        expr: time() - jangbu_oidc_keys_fetched_timestamp_seconds > 10 * 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has no fresh keys of the OIDC provider {{ $labels.provider }}"
          runbook_url: docs/operating/runbook/JangbuOidcKeysStale.md

      - alert: JangbuOidcAuthorsFilling
        expr: max by (job, provider) (jangbu_oidc_authors_usage_ratio) > 0.8
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has used {{ $value | humanizePercentage }} of the authors of the OIDC provider {{ $labels.provider }}"
          runbook_url: docs/operating/runbook/JangbuOidcAuthorsFilling.md

      - alert: JangbuBackupStale
        # The first line allows for a nightly backup that takes two hours longer than the night before. With
        # `backup run --follow`, lower it to 10 * 60, and `for` to 3m, as the Helm chart does (templates/monitoring.yaml).
        # A node that isn't ready may have missed the newest report.
        # The second line is for a cluster that has changes and never had a backup.
        expr: |
          max by (job) (jangbu_backup_lag_seconds and jangbu_ready == 1) > 26 * 3600
            or (max by (job) (jangbu_backup_lag_seconds) > 0 and max by (job) (jangbu_backup_newest_timestamp_seconds) == 0)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has changes that are in no backup, the oldest from {{ $value | humanizeDuration }} ago"
          runbook_url: docs/operating/runbook/JangbuBackupStale.md

      - alert: JangbuBackupStopped
        # The second line leaves out a cluster that has only nightly backups. After 28 hours, JangbuBackupStale fires.
        expr: |
          max by (job) (jangbu_backups_following) == 0
            and max by (job) (max_over_time(jangbu_backups_following[28h])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the continuous backup of {{ $labels.job }} no longer follows the log"
          runbook_url: docs/operating/runbook/JangbuBackupStopped.md

      - alert: JangbuPublisherBehind
        # A publisher that has exited, as after a restore, exports no lag.
        expr: jangbu_publish_lag_seconds > 60 or up{job=~"publish.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the publisher {{ $labels.instance }} of {{ $labels.job }} is more than a minute behind, or down"
          runbook_url: docs/operating/runbook/JangbuPublisherBehind.md

      - alert: JangbuTlogBehind
        # A writer or an auditor that has exited, as after an alarm, exports no lag.
        expr: jangbu_tlog_lag_seconds > 60 or up{job=~"tlog.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "jangbu-tlog on {{ $labels.instance }} of {{ $labels.job }} is more than a minute behind, or down"
          runbook_url: docs/operating/runbook/JangbuTlogBehind.md

      - alert: JangbuFraudBehind
        # The timestamp is 0 during the replay at a start.
        expr: time() - jangbu_fraud_caught_up_timestamp_seconds > 60 or up{job=~"fraud.*"} == 0
        for: 4m
        labels: { severity: warning }
        annotations:
          summary: "fraud detection on {{ $labels.instance }} is behind, or down"
          runbook_url: docs/operating/runbook/JangbuFraudBehind.md

      - alert: JangbuFraudFreezeOverdue
        expr: max by (job) (jangbu_fraud_overdue_freezes) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "an automatic freeze of {{ $labels.job }} should have ended"
          runbook_url: docs/operating/runbook/JangbuFraudFreezeOverdue.md

      - alert: JangbuFraudBudgetExhausted
        # An instance that catches up can use up the budget before its first scrape, which `increase` misses.
        expr: >-
          count by (job) (increase(jangbu_fraud_over_budget_total[1h]) > 0
          or (jangbu_fraud_over_budget_total > 0 unless last_over_time(jangbu_fraud_over_budget_total[1h] offset 1h)))
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has left accounts unfrozen, as the hour's budget of freezes was used up"
          runbook_url: docs/operating/runbook/JangbuFraudBudgetExhausted.md

  - name: jangbu-load
    rules:
      - alert: JangbuUnknownOutcomes
        expr: sum by (job) (rate(jangbu_calls_total{code="DeadlineExceeded"}[5m])) > 0.1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize }} calls a second to {{ $labels.job }} have an unknown outcome"
          runbook_url: docs/operating/runbook/JangbuUnknownOutcomes.md

      - alert: JangbuNearCapacity
        expr: max by (job, node) (rate(jangbu_busy_seconds_total[5m])) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is busy {{ $value | humanizePercentage }} of the time"
          runbook_url: docs/operating/runbook/JangbuNearCapacity.md

      - alert: JangbuSheddingPayments
        expr: sum by (job) (rate(jangbu_shed_total{class=~"start|finish"}[5m])) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} rejects {{ $value | humanize }} payments per second"
          runbook_url: docs/operating/runbook/JangbuSheddingPayments.md

      - alert: JangbuSheddingReadsOrImports
        expr: sum by (job, class) (rate(jangbu_shed_total{class=~"import|read"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} rejects {{ $value | humanize }} requests of class {{ $labels.class }} per second"
          runbook_url: docs/operating/runbook/JangbuSheddingReadsOrImports.md

      - alert: JangbuPaymentsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, le) (
            rate(jangbu_call_duration_seconds_bucket{method=~"create_transfers|create_transaction_steps|submit"}[5m]))) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "p99 payment latency at {{ $labels.job }} is {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbook/JangbuPaymentsSlow.md

      - alert: JangbuDiskSlow
        expr: |
          histogram_quantile(0.99, sum by (job, node, le) (rate(jangbu_log_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the disk of node {{ $labels.node }} of {{ $labels.job }} takes {{ $value | humanizeDuration }} for a sync"
          runbook_url: docs/operating/runbook/JangbuDiskSlow.md

      - alert: JangbuDiskStalled
        expr: |
          jangbu_log_unsynced_seconds > 5
          unless on (job, node) jangbu_raft_is_read_replica == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "the disk of node {{ $labels.node }} of {{ $labels.job }} has synced nothing for {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbook/JangbuDiskStalled.md

      - alert: JangbuReplicaBehind
        expr: jangbu_raft_replication_lag_entries > 1000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.peer }} of {{ $labels.job }} is {{ $value }} entries behind"
          runbook_url: docs/operating/runbook/JangbuReplicaBehind.md

  - name: jangbu-capacity
    rules:
      - alert: JangbuDiskFilling
        expr: |
          (jangbu_disk_free_bytes - jangbu_disk_reserved_bytes) / jangbu_disk_size_bytes < 0.15
            or predict_linear(jangbu_disk_free_bytes[6h], 24 * 3600) < 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the disk of node {{ $labels.node }} of {{ $labels.job }} fills up"
          runbook_url: docs/operating/runbook/JangbuDiskFilling.md

      - alert: JangbuDiskAlmostFull
        # 5 %, and on a small disk 320 MiB: the alert comes before the default margin is reached.
        expr: |
          (jangbu_disk_free_bytes - jangbu_disk_reserved_bytes) / jangbu_disk_size_bytes
            < clamp_min(320 * 2^20 / jangbu_disk_size_bytes, 0.05)
          unless on (job, node) jangbu_raft_is_read_replica == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has {{ $value | humanizePercentage }} of its disk left, and stops when it is full"
          runbook_url: docs/operating/runbook/JangbuDiskAlmostFull.md

      - alert: JangbuNoSpaceForSnapshot
        # The cluster's largest snapshot counts, because a new node has none. A receiver needs 256 MiB of headroom.
        expr: |
          jangbu_disk_free_bytes
            < on (job) group_left () (max by (job) (jangbu_snapshot_size_bytes) + 256 * 2^20)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has {{ $value | humanize1024 }}B free, too little to receive a snapshot"
          runbook_url: docs/operating/runbook/JangbuNoSpaceForSnapshot.md

      - alert: JangbuSnapshotFilesHigh
        # Half of the limit, because moving ledgers to another cluster takes planning.
        expr: max by (job) (jangbu_snapshot_files) > 350000
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "a snapshot of {{ $labels.job }} has {{ $value }} files; the limit is about 700000"
          runbook_url: docs/operating/runbook/JangbuSnapshotFilesHigh.md

      - alert: JangbuQuotaFilling
        # Without `for`: one client can fill a quota within a minute.
        expr: max by (job, resource, scope) (jangbu_quota_usage_ratio) > 0.8
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has used {{ $value | humanizePercentage }} of a {{ $labels.scope }} quota of {{ $labels.resource }}"
          runbook_url: docs/operating/runbook/JangbuQuotaFilling.md

      - alert: JangbuLimitReached
        expr: sum by (job, reason) (rate(jangbu_limit_refusals_total[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} refuses new accounts or transfers: {{ $labels.reason }}"
          runbook_url: docs/operating/runbook/JangbuLimitReached.md

      - alert: JangbuMemoryHigh
        # 0: the limit isn't known.
        expr: |
          process_resident_memory_bytes{job=~"jangbu.*"} / (jangbu_memory_limit_bytes > 0) > 0.8
          unless on (job, node) jangbu_raft_is_read_replica == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its memory"
          runbook_url: docs/operating/runbook/JangbuMemoryHigh.md

      - alert: JangbuIdFiltersFilling
        # Filters are loaded in chunks of 126 KiB, so a small limit can be exceeded while its memory stays unused.
        expr: |
          jangbu_id_filter_memory_bytes > 0.8 * jangbu_id_filter_memory_limit_bytes
          or (jangbu_id_filter_bytes > jangbu_id_filter_memory_limit_bytes and rate(jangbu_id_filter_page_reads_total[5m]) > 1)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the id filters of node {{ $labels.node }} of {{ $labels.job }} are near or above their memory limit"
          runbook_url: docs/operating/runbook/JangbuIdFiltersFilling.md

      - alert: JangbuLogNotPurged
        # Half of what a leader may keep for a new node; otherwise it is 192 MiB (storage.snapshot_after_log_bytes, log_retention_bytes).
        expr: jangbu_log_unpurged_bytes > 4 * 1024 * 1024 * 1024
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} keeps {{ $value | humanize1024 }}B of log"
          runbook_url: docs/operating/runbook/JangbuLogNotPurged.md

      - alert: JangbuFileDescriptorsHigh
        expr: process_open_fds{job=~"jangbu.*"} / process_max_fds > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has used {{ $value | humanizePercentage }} of its open files"
          runbook_url: docs/operating/runbook/JangbuFileDescriptorsHigh.md

      - alert: JangbuLogLinesLost
        expr: increase(jangbu_log_lines_lost_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} loses log lines"
          runbook_url: docs/operating/runbook/JangbuLogLinesLost.md

  - name: jangbu-kubernetes
    rules:
      - alert: JangbuClusterLost
        expr: jangbu_controller_problems{reason=~"QuorumLost|EmptyVolume"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} finds no quorum, and repairs nothing: {{ $labels.reason }}"
          runbook_url: docs/operating/runbook/JangbuClusterLost.md

      - alert: JangbuControllerProblem
        expr: jangbu_controller_problems{reason!~"QuorumLost|EmptyVolume"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} needs an operator: {{ $labels.reason }}"
          runbook_url: docs/operating/runbook/JangbuControllerProblem.md

      - alert: JangbuControllerDown
        # A pod that is gone has no series `up`, so the rule remembers the controllers of the last day.
        expr: |
          max by (job) (max_over_time(up{job=~"controller-jangbu.*"}[1d]))
            unless on (job) up{job=~"controller-jangbu.*"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} doesn't answer: nothing is renewed or repaired"
          runbook_url: docs/operating/runbook/JangbuControllerDown.md

      - alert: JangbuUpgradeStalled
        expr: jangbu_controller_voters_outdated > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has had voters to upgrade for an hour"
          runbook_url: docs/operating/runbook/JangbuUpgradeStalled.md
