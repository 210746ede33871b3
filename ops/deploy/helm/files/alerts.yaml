# Alert rules, for Prometheus 2.42 or later.
#
#   critical   payments are failing or data is being lost, or either will happen within a day; page someone
#   warning    anything else that needs an operator; handle it during working hours
#
# Each alert links to its runbook page. Rules that call for the same action share a name and a page.
# Scrape every 10 to 15 seconds. The critical rules are timed for that: they fire within 3 minutes, but not for a
# fault that ends within 30 seconds (see docs/operating/monitoring.md).
#
# The rules treat each `job` as one cluster, so scrape each cluster as a separate job.
# Job names must start with `jangbu` for clusters, `publish` for publishers, `fraud` for fraud detection, and `tlog` for
# the writers and auditors of a transparency log. On Kubernetes, the controller's job name starts with
# `controller-jangbu`, and read replicas belong to their cluster's job.
# The thresholds assume that all nodes are in one metropolitan area. If they span a continent, raise the two latency
# thresholds of JangbuClusterSlow.
#
#   promtool check rules alerts.yaml && promtool test rules alerts.test.yaml
groups:
  - name: jangbu-outcomes
    interval: 15s
    rules:
      - alert: JangbuWritesFailing
        # A 30-second fault stays in the window for up to 75 seconds. The cause isn't a label, because `for` would
        # start over whenever the cause changed.
        expr: |
          sum by (job) (rate(jangbu_write_requests_total{outcome!="ok"}[1m]))
            / sum by (job) (rate(jangbu_write_requests_total[1m])) > 0.1
        for: 90s
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the write requests to {{ $labels.job }} are failing
            {{- $failures := printf "rate(jangbu_write_requests_total{job=%q, outcome!='ok'}[1m])" $labels.job }}
            {{- range printf "topk(1, sum by (outcome) (%s))" $failures | query -}}
            , mostly with the outcome {{ .Labels.outcome }}
            {{- end }}
          runbook_url: docs/operating/runbook/JangbuWritesFailing.md

      - alert: JangbuWritesFailing
        # With only one write per minute, the window of the rule above is often empty. With fewer than nine
        # successes, a single failure is more than a tenth.
        expr: |
          sum by (job) (increase(jangbu_write_requests_total{outcome!="ok"}[90s])) > 0
            and sum by (job) (increase(jangbu_write_requests_total{outcome!="ok"}[90s] offset 1m)) > 0
            unless sum by (job) (increase(jangbu_write_requests_total{outcome="ok"}[90s])) >= 9
            unless on (job) ALERTS{alertname="JangbuWritesFailing", alertstate="firing", severity="critical", traffic=""}
        for: 90s
        keep_firing_for: 3m
        labels: { severity: critical, traffic: low }
        annotations:
          summary: >-
            more than a tenth of the few write requests to {{ $labels.job }} are failing
            {{- $failures := printf "rate(jangbu_write_requests_total{job=%q, outcome!='ok'}[90s])" $labels.job }}
            {{- range printf "topk(1, sum by (outcome) (%s))" $failures | query -}}
            , mostly with the outcome {{ .Labels.outcome }}
            {{- end }}
          runbook_url: docs/operating/runbook/JangbuWritesFailing.md

      - alert: JangbuWritesFailing
        # Faults that are each too short to page, but keep recurring. `for` outlasts the window of a single fault.
        expr: |
          sum by (job) (rate(jangbu_write_requests_total{outcome!="ok"}[5m]))
            / sum by (job) (rate(jangbu_write_requests_total[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "on average, {{ $value | humanizePercentage }} of the write requests to {{ $labels.job }} are failing"
          runbook_url: docs/operating/runbook/JangbuWritesFailing.md

      - alert: JangbuClientLockedOut
        # There is no `for`, because a node waits a minute before it reports an identity. If that node dies, the next
        # node that the client tries needs another minute.
        expr: max by (job, reason) (jangbu_identities_locked_out) > 0
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} is rejecting every write of a client: {{ $labels.reason }}"
          runbook_url: docs/operating/runbook/JangbuClientLockedOut.md

      - alert: JangbuClientLockedOut
        # These rejections may not name an identity, and anyone can cause them, so they don't page.
        expr: |
          sum by (job, reason) (rate(jangbu_handshakes_rejected_total{reason!="protocol"}[2m])) > 0
            or sum by (job, reason) (rate(jangbu_credentials_rejected_total[2m])) > 0
            or label_replace(sum by (job) (rate(jangbu_shed_total{class="connection"}[2m])), "reason", "connection_limit", "", "") > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} keeps rejecting connections or calls: {{ $labels.reason }}"
          runbook_url: docs/operating/runbook/JangbuClientLockedOut.md

      - record: job:jangbu_continuous_backup_lag:seconds
        # A node may have missed the backup's reports, and a node that isn't ready may have missed the latest changes.
        # While no node is ready, the last value is kept.
        expr: |
          min by (job, location) (jangbu_continuous_backup_lag_seconds and on (job, node) jangbu_ready == 1)
            or (job:jangbu_continuous_backup_lag:seconds and on (job) up unless on (job) jangbu_ready == 1)

      - alert: JangbuBackupBehind
        # Fires at a lag of a little over two minutes. Half of that is in `for`, because a node that has
        # restarted overestimates the lag until the backup's next report.
        expr: job:jangbu_continuous_backup_lag:seconds > 60
        for: 75s
        labels: { severity: critical }
        annotations:
          summary: >-
            the continuous backup of {{ $labels.job }} at {{ $labels.location }} is {{ $value | humanizeDuration }} behind:
            {{ $backup := printf "{job=%q, location=%q}" $labels.job $labels.location -}}
            {{ if printf "jangbu_continuous_backup_reporting%s == 1" $backup | query -}}
            it is running, but can't store the changes
            {{- else -}}
            it isn't running, or can't reach the cluster
            {{- end }}
          runbook_url: docs/operating/runbook/JangbuBackupBehind.md

      - alert: JangbuNoLeader
        # If heartbeats succeed but replication is stalled, the nodes are ready but writes aren't available.
        # After a restart of Prometheus, the last samples of a node that is down remain visible for 5 minutes.
        expr: |
          max by (job) (jangbu_ready unless on (job, instance) up == 0) == 0
            or max by (job) (jangbu_writes_available unless on (job, instance) up == 0) == 0
            or sum by (job) (up{job=~"jangbu.*"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no leader that can commit writes; all payments are failing"
          runbook_url: docs/operating/runbook/JangbuNoLeader.md

      - alert: JangbuTwoLeaders
        # A deposed leader isn't ready, because no quorum confirms it.
        expr: sum by (job) (jangbu_raft_is_leader * jangbu_ready unless on (job, instance) up == 0) > 1
        for: 1m
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.job }} are leading; payments may be going to different ledgers"
          runbook_url: docs/operating/runbook/JangbuTwoLeaders.md

      - alert: JangbuWritesSuspended
        # A node that isn't ready may have missed the end of the suspension, so any ready node overrules it.
        expr: |
          max by (job) (jangbu_writes_suspended) == 1
            unless on (job) (jangbu_writes_suspended == 0 and jangbu_ready == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "writes to {{ $labels.job }} are suspended; all payments are failing"
          runbook_url: docs/operating/runbook/JangbuWritesSuspended.md

  - name: jangbu-nodes
    interval: 15s
    rules:
      - alert: JangbuNodeDown
        expr: |
          max by (job, instance) (up{job=~"jangbu.*"}) == 0
            or max by (job, instance) (changes(process_start_time_seconds{job=~"jangbu.*"}[30m])) > 2
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} of {{ $labels.job }}
            {{ if eq $value 0.0 }}isn't responding{{ else }}has restarted {{ $value }} times in 30 minutes{{ end }}
          runbook_url: docs/operating/runbook/JangbuNodeDown.md

      - alert: JangbuNodeNotReady
        expr: |
          max by (job, node) (jangbu_ready) == 0
            or max by (job, node) (label_replace(jangbu_raft_replication_lag_entries, "node", "$1", "peer", "(.*)")) > 1000
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: >-
            node {{ $labels.node }} of {{ $labels.job }} is
            {{ if eq $value 0.0 }}running but not ready{{ else }}{{ $value }} entries behind{{ end }}
          runbook_url: docs/operating/runbook/JangbuNodeNotReady.md

      - alert: JangbuQuorumMarginZero
        # The number of voters that acknowledge entries, minus the required majority.
        expr: sum by (job) (jangbu_raft_is_healthy_voter) - floor(max by (job) (jangbu_raft_voters) / 2) - 1 == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} can't tolerate another node failure"
          runbook_url: docs/operating/runbook/JangbuQuorumMarginZero.md

      - alert: JangbuDiskStalled
        expr: jangbu_log_unsynced_seconds > 5
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "the disk of node {{ $labels.node }} of {{ $labels.job }} hasn't completed a sync for {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbook/JangbuDiskStalled.md

      - alert: JangbuClockDrift
        # An offset that only one node measures is attributed to network latency.
        expr: |
          group by (job, node) (
            jangbu_clock_skew_exceeded == 1
              or label_replace(count by (job, peer) (abs(jangbu_clock_offset_seconds) > 0.25) > 1, "node", "$1", "peer", "(.*)")
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the clock of node {{ $labels.node }} of {{ $labels.job }} differs from the other nodes' clocks"
          runbook_url: docs/operating/runbook/JangbuClockDrift.md

      - alert: JangbuClockDrift
        # Payments continue, but they would be misdated for months if all nodes restarted now.
        expr: jangbu_clock_jump_seconds > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the clock of node {{ $labels.node }} of {{ $labels.job }} has jumped {{ $value | humanizeDuration }} ahead"
          runbook_url: docs/operating/runbook/JangbuClockDrift.md

      - alert: JangbuLogTimeAhead
        # Two correct clocks may differ by a second. The median keeps a single node with a wrong clock from triggering the alert.
        expr: quantile by (job) (0.5, jangbu_log_time_ahead_seconds) > 2
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "log time in {{ $labels.job }} is {{ $value | humanizeDuration }} ahead of the nodes' clocks"
          runbook_url: docs/operating/runbook/JangbuLogTimeAhead.md

      - alert: JangbuLogLinesLost
        expr: increase(jangbu_log_lines_lost_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is dropping log lines"
          runbook_url: docs/operating/runbook/JangbuLogLinesLost.md

  - name: jangbu-data
    interval: 15s
    rules:
      - alert: JangbuReplicasDiverged
        expr: increase(jangbu_digest_mismatches_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "replicas of {{ $labels.job }} have diverged, as reported by node {{ $labels.node }}"
          runbook_url: docs/operating/runbook/JangbuReplicasDiverged.md

      - alert: JangbuStateDamaged
        expr: |
          count by (job) (jangbu_state_damaged == 1 unless jangbu_raft_is_read_replica == 1)
            > max by (job) (jangbu_raft_voters) / 2
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "the state is damaged on a majority of the voters of {{ $labels.job }}, and hasn't been repaired"
          runbook_url: docs/operating/runbook/JangbuStateDamaged.md

      - alert: JangbuStateDamaged
        expr: |
          jangbu_state_damaged == 1
            or jangbu_state_repairs_recent > 0
            or increase(jangbu_scrub_errors_total[1d]) > 0
            or increase(jangbu_snapshots_refused_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has found damaged data on its disk or in a snapshot that it received"
          runbook_url: docs/operating/runbook/JangbuStateDamaged.md

      - alert: JangbuBackupStale
        # The first line allows a nightly backup to take two hours longer than the previous one.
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

  - name: jangbu-credentials
    interval: 15s
    rules:
      - record: instance:jangbu_overdue_certificate_expiry:timestamp_seconds
        # A short-lived certificate isn't overdue as long as it is renewed on time. While a node is down, the last
        # value is kept.
        expr: |
          (jangbu_certificate_expiry_timestamp_seconds and jangbu_certificate_renewal_overdue == 1)
            or (instance:jangbu_overdue_certificate_expiry:timestamp_seconds and on (job, instance) up == 0)

      - alert: JangbuCertificateExpires
        expr: instance:jangbu_overdue_certificate_expiry:timestamp_seconds - time() < 24 * 3600
        for: 1m
        labels: { severity: critical, reason: node }
        annotations:
          summary: >-
            the certificate for {{ $labels.listener }} on node {{ $labels.node }} of {{ $labels.job }}
            {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}
          runbook_url: docs/operating/runbook/JangbuCertificateExpires.md

      - alert: JangbuCertificateExpires
        expr: instance:jangbu_overdue_certificate_expiry:timestamp_seconds - time() >= 24 * 3600
        for: 1m
        labels: { severity: warning, reason: node }
        annotations:
          summary: "the certificate for {{ $labels.listener }} on node {{ $labels.node }} of {{ $labels.job }} expires in {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbook/JangbuCertificateExpires.md

      - alert: JangbuCertificateExpires
        expr: max by (job) (jangbu_client_certificate_renewal_overdue) == 1
        for: 1m
        labels: { severity: warning, reason: client }
        annotations:
          summary: "the certificate of a client of {{ $labels.job }} is overdue for renewal; `jangbu cluster health` shows which"
          runbook_url: docs/operating/runbook/JangbuCertificateExpires.md

      - alert: JangbuCertificateExpires
        expr: jangbu_certificate_reload_failed == 1
        for: 1m
        labels: { severity: warning, reason: reload_failed }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} can't load its new certificate for {{ $labels.listener }}, and won't be able to restart"
          runbook_url: docs/operating/runbook/JangbuCertificateExpires.md

      - alert: JangbuOidcKeysStale
        # `jangbu oidc keys --follow` fetches every 10 s. Raise the threshold if you fetch less often than every 10 minutes.
        expr: time() - jangbu_oidc_keys_fetched_timestamp_seconds > 10 * 60 or jangbu_oidc_key_files_unusable > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            node {{ $labels.node }} of {{ $labels.job }}
            {{ with $labels.provider }}has no up-to-date keys for OIDC provider {{ . }}{{ else }}can't use an OIDC keys file{{ end }}
          runbook_url: docs/operating/runbook/JangbuOidcKeysStale.md

  - name: jangbu-capacity
    interval: 15s
    rules:
      - alert: JangbuNearCapacity
        expr: |
          max by (job, node) (rate(jangbu_busy_seconds_total[5m])) > 0.8
            or sum by (job, node) (rate(jangbu_shed_total{class!="connection"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is busy more than 80% of the time, or is shedding requests"
          runbook_url: docs/operating/runbook/JangbuNearCapacity.md

      - alert: JangbuClusterSlow
        expr: |
          histogram_quantile(0.99, sum by (job, le) (
            rate(jangbu_call_duration_seconds_bucket{method=~"create_transfers|create_transaction_steps|submit"}[5m]))) > 0.5
        for: 5m
        labels: { severity: warning, reason: latency }
        annotations:
          summary: "p99 payment latency in {{ $labels.job }} is {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbook/JangbuClusterSlow.md

      - alert: JangbuClusterSlow
        expr: |
          histogram_quantile(0.99, sum by (job, node, le) (rate(jangbu_log_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning, reason: disk }
        annotations:
          summary: "p99 disk sync latency on node {{ $labels.node }} of {{ $labels.job }} is {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbook/JangbuClusterSlow.md

      - alert: JangbuClusterSlow
        expr: max by (job) (increase(jangbu_raft_leader_changes_total[15m])) > 4
        labels: { severity: warning, reason: elections }
        annotations:
          summary: "the leader of {{ $labels.job }} has changed {{ $value | humanize }} times in 15 minutes"
          runbook_url: docs/operating/runbook/JangbuClusterSlow.md

      - record: instance:jangbu_almost_full_disk_free:bytes
        # The threshold is 5 %, or 320 MiB on a small disk, so that the alert fires before the default margin is reached.
        # A full disk stops its node, so the last value is kept while the node is down.
        expr: |
          (
            jangbu_disk_free_bytes - jangbu_disk_reserved_bytes < clamp_min(0.05 * jangbu_disk_size_bytes, 320 * 2^20)
              unless jangbu_raft_is_read_replica == 1
          )
            or (instance:jangbu_almost_full_disk_free:bytes and on (job, instance) up == 0)

      - alert: JangbuDiskFilling
        expr: instance:jangbu_almost_full_disk_free:bytes
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} has {{ $value | humanize1024 }}B of disk space left, and stops when the disk is full"
          runbook_url: docs/operating/runbook/JangbuDiskFilling.md

      - alert: JangbuDiskFilling
        # To receive a snapshot, a node needs the size of the cluster's largest one plus 256 MiB.
        # The log is normally at most 192 MiB, and 4 GiB is half of what a leader may retain for a new node.
        expr: |
          (jangbu_disk_free_bytes - jangbu_disk_reserved_bytes) / jangbu_disk_size_bytes < 0.15
            or predict_linear(jangbu_disk_free_bytes[6h], 24 * 3600) < 0
            or jangbu_disk_free_bytes < on (job) group_left () (max by (job) (jangbu_snapshot_size_bytes) + 256 * 2^20)
            or jangbu_log_unpurged_bytes > 4 * 2^30
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the disk of node {{ $labels.node }} of {{ $labels.job }} is filling up"
          runbook_url: docs/operating/runbook/JangbuDiskFilling.md

      - alert: JangbuMemoryHigh
        # The median, because payments stop when a majority runs out of memory. A limit of 0 means that it is unknown.
        expr: quantile by (job) (0.5, process_resident_memory_bytes / (jangbu_memory_limit_bytes > 0)) > 0.9
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "most nodes of {{ $labels.job }} are using {{ $value | humanizePercentage }} of their memory"
          runbook_url: docs/operating/runbook/JangbuMemoryHigh.md

      - alert: JangbuMemoryHigh
        expr: process_resident_memory_bytes / (jangbu_memory_limit_bytes > 0) > 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is using {{ $value | humanizePercentage }} of its memory"
          runbook_url: docs/operating/runbook/JangbuMemoryHigh.md

      - alert: JangbuQuotaFilling
        # There is no `for`, because one client can fill a quota within a minute.
        expr: |
          max by (job, resource, scope) (jangbu_quota_usage_ratio) > 0.8
            or max by (job, provider) (jangbu_oidc_authors_usage_ratio) > 0.8
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.job }} has used {{ $value | humanizePercentage }} of
            {{ with $labels.provider }}the author limit of OIDC provider {{ . }}
            {{- else }}a {{ $labels.scope }} quota for {{ $labels.resource }}{{ end }}
          runbook_url: docs/operating/runbook/JangbuQuotaFilling.md

      - alert: JangbuNearLimit
        # Id filters are loaded in chunks of 126 KiB, so they can exceed a small limit without using any memory.
        # The threshold for snapshot files is half of the limit, because moving ledgers to another cluster takes planning.
        expr: |
          label_replace(process_open_fds{job=~"jangbu.*"} / process_max_fds > 0.8, "limit", "file_descriptors", "", "")
            or label_replace(jangbu_snapshot_files > 350000, "limit", "snapshot_files", "", "")
            or label_replace(
              jangbu_id_filter_memory_bytes > 0.8 * jangbu_id_filter_memory_limit_bytes
                or (jangbu_id_filter_bytes > jangbu_id_filter_memory_limit_bytes and rate(jangbu_id_filter_page_reads_total[5m]) > 1),
              "limit", "id_filters", "", "")
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.job }} is approaching its limit on {{ $labels.limit }}"
          runbook_url: docs/operating/runbook/JangbuNearLimit.md

  - name: jangbu-services
    interval: 15s
    rules:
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
        # A writer whose credential is rejected restarts every two minutes, which resets its lag.
        expr: |
          jangbu_tlog_lag_seconds > 60
            or up{job=~"tlog.*"} == 0
            or (rate(jangbu_tlog_failures_total[1m]) > 0 and rate(jangbu_tlog_failures_total[1m] offset 1m) > 0)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "jangbu-tlog on {{ $labels.instance }} of {{ $labels.job }} is down or more than a minute behind"
          runbook_url: docs/operating/runbook/JangbuTlogBehind.md

      - alert: JangbuFraudBehind
        # The timestamp is 0 during the replay at startup.
        expr: |
          time() - jangbu_fraud_caught_up_timestamp_seconds > 60
            or up{job=~"fraud.*"} == 0
            or jangbu_fraud_overdue_freezes > 0
        for: 4m
        labels: { severity: warning }
        annotations:
          summary: "fraud detection on {{ $labels.instance }} is down, is behind, or hasn't lifted an expired freeze"
          runbook_url: docs/operating/runbook/JangbuFraudBehind.md

      - alert: JangbuFraudBudgetExhausted
        # An instance that is catching up can exhaust the budget before its first scrape, which `increase` would miss.
        expr: >-
          count by (job) (increase(jangbu_fraud_over_budget_total[1h]) > 0
          or (jangbu_fraud_over_budget_total > 0 unless last_over_time(jangbu_fraud_over_budget_total[1h] offset 1h)))
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has exhausted its hourly freeze budget, so some accounts weren't frozen"
          runbook_url: docs/operating/runbook/JangbuFraudBudgetExhausted.md

  - name: jangbu-kubernetes
    interval: 15s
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

      - alert: JangbuControllerProblem
        # A deleted pod has no `up` series, so the rule considers every controller that was scraped in the last day.
        expr: |
          max by (job) (max_over_time(up{job=~"controller-jangbu.*"}[1d]))
            unless on (job) up{job=~"controller-jangbu.*"} == 1
        for: 5m
        labels: { severity: warning, reason: ControllerDown }
        annotations:
          summary: "{{ $labels.job }} isn't responding; certificate renewals and repairs have stopped"
          runbook_url: docs/operating/runbook/JangbuControllerProblem.md

      - alert: JangbuControllerProblem
        expr: jangbu_controller_voters_outdated > 0
        for: 1h
        labels: { severity: warning, reason: UpgradeUnfinished }
        annotations:
          summary: "{{ $labels.job }} hasn't finished upgrading the voters after an hour"
          runbook_url: docs/operating/runbook/JangbuControllerProblem.md
