# Alert rules.
#
#   critical   clients are affected or data is at risk; act immediately, even at night
#   warning    the problem will become critical after one more failure, or by tomorrow
#
# Each alert links to its runbook page. The rules treat each `job` as one cluster, so scrape each cluster as a separate job.
# The thresholds assume that all nodes are in one metropolitan area. If they span a continent, raise the two latency thresholds.
# Job names must start with `jangbu` for clusters, `publish` for publishers, `fraud` for fraud detection, and `tlog` for
# the writers and auditors of a transparency log. On Kubernetes, the controller's job name starts with
# `controller-jangbu`, and read replicas belong to their cluster's job.
# Critical alerts about a single node exclude read replicas.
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
          summary: "{{ $labels.instance }} of {{ $labels.job }} isn't responding"
          runbook_url: docs/operating/runbook/JangbuNodeDown.md

      - alert: JangbuNoLeader
        expr: |
          max by (job) (jangbu_raft_has_leader) == 0
            or max by (job) (jangbu_ready) == 0
            or sum by (job) (up{job=~"jangbu.*"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no leader confirmed by a quorum; all payments are failing"
          runbook_url: docs/operating/runbook/JangbuNoLeader.md

      - alert: JangbuPaymentsStalled
        # Heartbeats still succeed in this case, so JangbuNoLeader doesn't fire.
        expr: max by (job) (jangbu_writes_available) == 0 and max by (job) (jangbu_ready) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has a leader, but writes are stalled: payments are failing, although balances can still be read"
          runbook_url: docs/operating/runbook/JangbuPaymentsStalled.md

      - alert: JangbuQuorumMarginZero
        # The number of voters that acknowledge entries, minus the required majority.
        expr: sum by (job) (jangbu_raft_is_healthy_voter) - floor(max by (job) (jangbu_raft_voters) / 2) - 1 == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} can't tolerate another node failure"
          runbook_url: docs/operating/runbook/JangbuQuorumMarginZero.md

      - alert: JangbuNodeNotReady
        expr: jangbu_ready == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is running but not ready"
          runbook_url: docs/operating/runbook/JangbuNodeNotReady.md

      - alert: JangbuLeaderChanges
        expr: max by (job) (increase(jangbu_raft_leader_changes_total[15m])) > 4
        labels: { severity: warning }
        annotations:
          summary: "the leader of {{ $labels.job }} has changed {{ $value | humanize }} times in 15 minutes"
          runbook_url: docs/operating/runbook/JangbuLeaderChanges.md

      - alert: JangbuRestarts
        expr: changes(process_start_time_seconds{job=~"jangbu.*"}[30m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is restarting repeatedly"
          runbook_url: docs/operating/runbook/JangbuRestarts.md

  - name: jangbu-money
    rules:
      - alert: JangbuReplicasDiverged
        expr: increase(jangbu_digest_mismatches_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "replicas of {{ $labels.job }} have diverged, as reported by node {{ $labels.node }}"
          runbook_url: docs/operating/runbook/JangbuReplicasDiverged.md

      - alert: JangbuSnapshotRefused
        expr: |
          increase(jangbu_snapshots_refused_total[1h]) > 0
          unless on (job, node) jangbu_raft_is_read_replica == 1
        labels: { severity: critical }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} failed to open a snapshot that it received"
          runbook_url: docs/operating/runbook/JangbuSnapshotRefused.md

      - alert: JangbuStateDamaged
        expr: jangbu_state_damaged == 1
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "the state of node {{ $labels.node }} of {{ $labels.job }} is damaged and hasn't been repaired yet"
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
          summary: "node {{ $labels.node }} of {{ $labels.job }} is reporting internal errors in its storage or Raft core"
          runbook_url: docs/operating/runbook/JangbuInternalErrors.md

      - alert: JangbuClockSkewExceeded
        expr: |
          jangbu_clock_skew_exceeded == 1
          unless on (job, node) jangbu_raft_is_read_replica == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "the clock of node {{ $labels.node }} of {{ $labels.job }} is wrong, so the node can't be the leader"
          runbook_url: docs/operating/runbook/JangbuClockSkewExceeded.md

      - alert: JangbuClockDrift
        # An offset that only one node measures is attributed to network latency. If two nodes measure it, the peer's clock is off.
        expr: count by (job, peer) (abs(jangbu_clock_offset_seconds) > 0.25) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the clock of node {{ $labels.peer }} of {{ $labels.job }} is drifting"
          runbook_url: docs/operating/runbook/JangbuClockDrift.md

      - alert: JangbuLogTimeAhead
        # Two correct clocks may differ by a second. The median keeps a single node with a wrong clock from triggering the alert.
        expr: quantile by (job) (0.5, jangbu_log_time_ahead_seconds) > 2
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "log time in {{ $labels.job }} is {{ $value | humanizeDuration }} ahead of the nodes' clocks"
          runbook_url: docs/operating/runbook/JangbuLogTimeAhead.md

      - alert: JangbuCertificateExpires
        expr: jangbu_certificate_expiry_timestamp_seconds - time() and jangbu_certificate_renewal_overdue == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the certificate for {{ $labels.listener }} on node {{ $labels.node }} of {{ $labels.job }} expires in {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbook/JangbuCertificateExpires.md

      - alert: JangbuOidcKeysStale
        # `jangbu oidc keys --follow` fetches every 10 s. Raise the threshold if you fetch less often than every 10 minutes.
        expr: time() - jangbu_oidc_keys_fetched_timestamp_seconds > 10 * 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has no up-to-date keys for OIDC provider {{ $labels.provider }}"
          runbook_url: docs/operating/runbook/JangbuOidcKeysStale.md

      - alert: JangbuOidcAuthorsFilling
        expr: max by (job, provider) (jangbu_oidc_authors_usage_ratio) > 0.8
        labels: { severity: warning }
        annotations:
          summary: "OIDC provider {{ $labels.provider }} has used {{ $value | humanizePercentage }} of its author limit in {{ $labels.job }}"
          runbook_url: docs/operating/runbook/JangbuOidcAuthorsFilling.md

      - alert: JangbuBackupStale
        # The first line allows a nightly backup to take two hours longer than the previous one. With
        # `backup run --follow`, lower it to 10 * 60, and `for` to 3m, as the Helm chart does (templates/monitoring.yaml).
        # A node that isn't ready may have missed the latest backup report.
        # The second line covers a cluster that has changes but has never been backed up.
        expr: |
          max by (job) (jangbu_backup_lag_seconds and jangbu_ready == 1) > 26 * 3600
            or (max by (job) (jangbu_backup_lag_seconds) > 0 and max by (job) (jangbu_backup_newest_timestamp_seconds) == 0)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has changes that haven't been backed up; the oldest is from {{ $value | humanizeDuration }} ago"
          runbook_url: docs/operating/runbook/JangbuBackupStale.md

      - alert: JangbuBackupStopped
        # The second line excludes clusters that have only nightly backups. After 28 hours, JangbuBackupStale fires.
        expr: |
          max by (job) (jangbu_backups_following) == 0
            and max by (job) (max_over_time(jangbu_backups_following[28h])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the continuous backup of {{ $labels.job }} has stopped following the log"
          runbook_url: docs/operating/runbook/JangbuBackupStopped.md

      - alert: JangbuPublisherBehind
        # A publisher that has exited, for example after a restore, doesn't export its lag.
        expr: jangbu_publish_lag_seconds > 60 or up{job=~"publish.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "publisher {{ $labels.instance }} of {{ $labels.job }} is down or more than a minute behind"
          runbook_url: docs/operating/runbook/JangbuPublisherBehind.md

      - alert: JangbuTlogBehind
        # A writer or an auditor that has exited, for example after an alarm, doesn't export its lag.
        expr: jangbu_tlog_lag_seconds > 60 or up{job=~"tlog.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "jangbu-tlog on {{ $labels.instance }} of {{ $labels.job }} is down or more than a minute behind"
          runbook_url: docs/operating/runbook/JangbuTlogBehind.md

      - alert: JangbuFraudBehind
        # The timestamp is 0 during the replay at startup.
        expr: time() - jangbu_fraud_caught_up_timestamp_seconds > 60 or up{job=~"fraud.*"} == 0
        for: 4m
        labels: { severity: warning }
        annotations:
          summary: "fraud detection on {{ $labels.instance }} is down or behind"
          runbook_url: docs/operating/runbook/JangbuFraudBehind.md

      - alert: JangbuFraudFreezeOverdue
        expr: max by (job) (jangbu_fraud_overdue_freezes) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "an automatic freeze by {{ $labels.job }} has expired but hasn't been lifted"
          runbook_url: docs/operating/runbook/JangbuFraudFreezeOverdue.md

      - alert: JangbuFraudBudgetExhausted
        # An instance that is catching up can exhaust the budget before its first scrape, which `increase` would miss.
        expr: >-
          count by (job) (increase(jangbu_fraud_over_budget_total[1h]) > 0
          or (jangbu_fraud_over_budget_total > 0 unless last_over_time(jangbu_fraud_over_budget_total[1h] offset 1h)))
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has exhausted its hourly freeze budget, so some accounts weren't frozen"
          runbook_url: docs/operating/runbook/JangbuFraudBudgetExhausted.md

  - name: jangbu-load
    rules:
      - alert: JangbuUnknownOutcomes
        expr: sum by (job) (rate(jangbu_calls_total{code="DeadlineExceeded"}[5m])) > 0.1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize }} calls per second to {{ $labels.job }} have an unknown outcome"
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
          summary: "{{ $labels.job }} is rejecting {{ $value | humanize }} payments per second"
          runbook_url: docs/operating/runbook/JangbuSheddingPayments.md

      - alert: JangbuSheddingReadsOrImports
        expr: sum by (job, class) (rate(jangbu_shed_total{class=~"import|read"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} is rejecting {{ $value | humanize }} {{ $labels.class }} requests per second"
          runbook_url: docs/operating/runbook/JangbuSheddingReadsOrImports.md

      - alert: JangbuPaymentsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, le) (
            rate(jangbu_call_duration_seconds_bucket{method=~"create_transfers|create_transaction_steps|submit"}[5m]))) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "p99 payment latency in {{ $labels.job }} is {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbook/JangbuPaymentsSlow.md

      - alert: JangbuDiskSlow
        expr: |
          histogram_quantile(0.99, sum by (job, node, le) (rate(jangbu_log_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "p99 disk sync latency on node {{ $labels.node }} of {{ $labels.job }} is {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbook/JangbuDiskSlow.md

      - alert: JangbuDiskStalled
        expr: |
          jangbu_log_unsynced_seconds > 5
          unless on (job, node) jangbu_raft_is_read_replica == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "the disk of node {{ $labels.node }} of {{ $labels.job }} hasn't completed a sync for {{ $value | humanizeDuration }}"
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
          summary: "the disk of node {{ $labels.node }} of {{ $labels.job }} is filling up"
          runbook_url: docs/operating/runbook/JangbuDiskFilling.md

      - alert: JangbuDiskAlmostFull
        # The threshold is 5 %, or 320 MiB on a small disk, so that the alert fires before the default margin is reached.
        expr: |
          (jangbu_disk_free_bytes - jangbu_disk_reserved_bytes) / jangbu_disk_size_bytes
            < clamp_min(320 * 2^20 / jangbu_disk_size_bytes, 0.05)
          unless on (job, node) jangbu_raft_is_read_replica == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has {{ $value | humanizePercentage }} of its disk space left, and will stop when the disk is full"
          runbook_url: docs/operating/runbook/JangbuDiskAlmostFull.md

      - alert: JangbuNoSpaceForSnapshot
        # Uses the cluster's largest snapshot, because a new node has none of its own. A receiver needs 256 MiB of headroom.
        expr: |
          jangbu_disk_free_bytes
            < on (job) group_left () (max by (job) (jangbu_snapshot_size_bytes) + 256 * 2^20)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has {{ $value | humanize1024 }}B free, which isn't enough to receive a snapshot"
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
        # There is no `for`, because one client can fill a quota within a minute.
        expr: max by (job, resource, scope) (jangbu_quota_usage_ratio) > 0.8
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has used {{ $value | humanizePercentage }} of a {{ $labels.scope }} quota for {{ $labels.resource }}"
          runbook_url: docs/operating/runbook/JangbuQuotaFilling.md

      - alert: JangbuLimitReached
        expr: sum by (job, reason) (rate(jangbu_limit_refusals_total[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} is refusing new accounts or transfers: {{ $labels.reason }}"
          runbook_url: docs/operating/runbook/JangbuLimitReached.md

      - alert: JangbuMemoryHigh
        # A limit of 0 means that the limit is unknown.
        expr: |
          process_resident_memory_bytes{job=~"jangbu.*"} / (jangbu_memory_limit_bytes > 0) > 0.8
          unless on (job, node) jangbu_raft_is_read_replica == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is using {{ $value | humanizePercentage }} of its memory"
          runbook_url: docs/operating/runbook/JangbuMemoryHigh.md

      - alert: JangbuIdFiltersFilling
        # Filters are loaded in chunks of 126 KiB, so they can exceed a small limit without using any memory.
        expr: |
          jangbu_id_filter_memory_bytes > 0.8 * jangbu_id_filter_memory_limit_bytes
          or (jangbu_id_filter_bytes > jangbu_id_filter_memory_limit_bytes and rate(jangbu_id_filter_page_reads_total[5m]) > 1)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the id filters on node {{ $labels.node }} of {{ $labels.job }} are near or above their memory limit"
          runbook_url: docs/operating/runbook/JangbuIdFiltersFilling.md

      - alert: JangbuLogNotPurged
        # Half of what a leader may retain for a new node. The log is normally at most 192 MiB
        # (storage.snapshot_after_log_bytes plus log_retention_bytes).
        expr: jangbu_log_unpurged_bytes > 4 * 1024 * 1024 * 1024
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is retaining {{ $value | humanize1024 }}B of log"
          runbook_url: docs/operating/runbook/JangbuLogNotPurged.md

      - alert: JangbuFileDescriptorsHigh
        expr: process_open_fds{job=~"jangbu.*"} / process_max_fds > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is using {{ $value | humanizePercentage }} of its file descriptor limit"
          runbook_url: docs/operating/runbook/JangbuFileDescriptorsHigh.md

      - alert: JangbuLogLinesLost
        expr: increase(jangbu_log_lines_lost_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is dropping log lines"
          runbook_url: docs/operating/runbook/JangbuLogLinesLost.md

  - name: jangbu-kubernetes
    rules:
      - alert: JangbuClusterLost
        expr: jangbu_controller_problems{reason=~"QuorumLost|EmptyVolume"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} can't find a quorum, and has suspended repairs: {{ $labels.reason }}"
          runbook_url: docs/operating/runbook/JangbuClusterLost.md

      - alert: JangbuControllerProblem
        expr: jangbu_controller_problems{reason!~"QuorumLost|EmptyVolume"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} needs manual intervention: {{ $labels.reason }}"
          runbook_url: docs/operating/runbook/JangbuControllerProblem.md

      - alert: JangbuControllerDown
        # A deleted pod has no `up` series, so the rule considers every controller that was scraped in the last day.
        expr: |
          max by (job) (max_over_time(up{job=~"controller-jangbu.*"}[1d]))
            unless on (job) up{job=~"controller-jangbu.*"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} isn't responding; certificate renewals and repairs have stopped"
          runbook_url: docs/operating/runbook/JangbuControllerDown.md

      - alert: JangbuUpgradeStalled
        expr: jangbu_controller_voters_outdated > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} hasn't finished upgrading the voters after an hour"
          runbook_url: docs/operating/runbook/JangbuUpgradeStalled.md
