# Tests when each alert fires and when it doesn't. Run: promtool test rules alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 15s
tests:
  # These tests check the guarantee in docs/operating/monitoring.md. Each job is one case, and the two queries return
  # the first and the last second at which each critical alert fired.
  #
  # Faults begin right after the scrape at 60 s. Here, the rules are evaluated at the time of the scrape, but Prometheus
  # can evaluate them up to 15 s later. To fire within 3 minutes, an alert must therefore fire by 225 s.
  - name: failing writes page within 3 minutes, even if the cause changes or a node dies
    interval: 15s
    input_series:
      - { series: 'jangbu_write_requests_total{job="all",outcome="ok"}', values: '0+100x4 400x19 500+100x20' }
      - { series: 'jangbu_write_requests_total{job="all",outcome="overloaded"}', values: '0x4 100+100x19 2000x20' }
      - { series: 'jangbu_write_requests_total{job="eleven-percent",outcome="ok"}', values: '0+100x4 489+89x40' }
      - { series: 'jangbu_write_requests_total{job="eleven-percent",outcome="denied"}', values: '0x4 11+11x40' }
      - { series: 'jangbu_write_requests_total{job="nine-percent",outcome="ok"}', values: '0+91x45' }
      - { series: 'jangbu_write_requests_total{job="nine-percent",outcome="denied"}', values: '0+9x45' }
      - { series: 'jangbu_write_requests_total{job="rare",outcome="invalid"}', values: '0x4 1x4 2x4 3x4 4x4 5x20' }
      - { series: 'jangbu_write_requests_total{job="moves",node="1",outcome="timed_out"}', values: '0x4 100+100x3 stale' }
      - { series: 'jangbu_write_requests_total{job="moves",node="2",outcome="unavailable"}', values: '0x8 100+100x36' }
    promql_expr_test:
      - eval_time: 11m
        expr: &first min by (alertname, job) (min_over_time(timestamp(ALERTS{severity="critical", alertstate="firing"})[1h:15s]))
        exp_samples:
          - { labels: '{alertname="JangbuWritesFailing", job="all"}', value: 165 }
          - { labels: '{alertname="JangbuWritesFailing", job="eleven-percent"}', value: 210 }
          - { labels: '{alertname="JangbuWritesFailing", job="moves"}', value: 165 }
          - { labels: '{alertname="JangbuWritesFailing", job="rare"}', value: 225 }
      - eval_time: 11m
        expr: &last max by (alertname, job) (max_over_time(timestamp(ALERTS{severity="critical", alertstate="firing"})[1h:15s]))
        exp_samples:
          - { labels: '{alertname="JangbuWritesFailing", job="all"}', value: 465 }
          - { labels: '{alertname="JangbuWritesFailing", job="eleven-percent"}', value: 660 }
          - { labels: '{alertname="JangbuWritesFailing", job="moves"}', value: 660 }
          - { labels: '{alertname="JangbuWritesFailing", job="rare"}', value: 630 }

  - name: the other faults of the guarantee page within 3 minutes
    interval: 15s
    input_series:
      - { series: 'jangbu_identities_locked_out{job="locked-out",reason="expired"}', values: '0x8 1x10' }
      - { series: 'jangbu_continuous_backup_lag_seconds{job="backup",node="1"}', values: '0x4 15+15x15' }
      - { series: 'jangbu_ready{job="backup",node="1"}', values: '1x20' }
      # A node that is cut off has missed the changes, and must not hide the lag.
      - { series: 'jangbu_continuous_backup_lag_seconds{job="backup",node="2"}', values: '0x20' }
      - { series: 'jangbu_ready{job="backup",node="2"}', values: '0x20' }
      - { series: 'jangbu_raft_is_leader{job="fork",node="1"}', values: '1x20' }
      - { series: 'jangbu_raft_is_leader{job="fork",node="2"}', values: '1x20' }
      - { series: 'jangbu_ready{job="fork",node="1"}', values: '1x20' }
      - { series: 'jangbu_ready{job="fork",node="2"}', values: '0x4 1x15' }
      - { series: 'jangbu_writes_suspended{job="suspended"}', values: '0x4 1x15' }
      - { series: 'jangbu_ready{job="no-quorum"}', values: '1x4 0x15' }
      # A stalled leader steps down, and its successor stalls too.
      - { series: 'jangbu_ready{job="stalled"}', values: '1x6 0 1 1 0 1x10' }
      - { series: 'jangbu_writes_available{job="stalled"}', values: '1x4 0x15' }
      - { series: 'up{job="jangbu-gone"}', values: '1x4 0x15' }
      # Prometheus has restarted, so the last sample of the dead node isn't marked as stale.
      - { series: 'jangbu_ready{job="stale",instance="a"}', values: '1x4' }
      - { series: 'up{job="stale",instance="a"}', values: '1x4 0x15' }
      - { series: 'jangbu_ready{job="stale",instance="b"}', values: '1x4 0x15' }
    promql_expr_test:
      - eval_time: 5m
        expr: *first
        exp_samples:
          - { labels: '{alertname="JangbuClientLockedOut", job="locked-out"}', value: 135 }
          - { labels: '{alertname="JangbuBackupBehind", job="backup"}', value: 210 }
          - { labels: '{alertname="JangbuTwoLeaders", job="fork"}', value: 135 }
          - { labels: '{alertname="JangbuWritesSuspended", job="suspended"}', value: 135 }
          - { labels: '{alertname="JangbuNoLeader", job="no-quorum"}', value: 135 }
          - { labels: '{alertname="JangbuNoLeader", job="stalled"}', value: 135 }
          - { labels: '{alertname="JangbuNoLeader", job="jangbu-gone"}', value: 135 }
          - { labels: '{alertname="JangbuNoLeader", job="stale"}', value: 135 }

  - name: a fault that ends within 30 seconds pages nobody, even if three scrapes see it
    interval: 15s
    input_series:
      - { series: 'jangbu_write_requests_total{job="writes",outcome="overloaded"}', values: '0x4 100 200 300x20' }
      - { series: 'up{job="jangbu-gone"}', values: '1x4 0 0 0 1x20' }
      - { series: 'jangbu_ready{job="no-quorum"}', values: '1x4 0 0 0 1x20' }
      - { series: 'jangbu_writes_available{job="stalled"}', values: '1x4 0 0 0 1x20' }
      - { series: 'jangbu_writes_suspended{job="suspended"}', values: '0x4 1 1 1 0x20' }
      - { series: 'jangbu_raft_is_leader{job="fork",node="1"}', values: '1x27' }
      - { series: 'jangbu_raft_is_leader{job="fork",node="2"}', values: '1x27' }
      - { series: 'jangbu_ready{job="fork",node="1"}', values: '1x27' }
      - { series: 'jangbu_ready{job="fork",node="2"}', values: '0x4 1 1 1 0x20' }
      # The node and the backup restart together, so the node has lost the backup's latest report.
      - { series: 'jangbu_continuous_backup_lag_seconds{job="backup"}', values: '0x4 300 315 330 345 0x20' }
      - { series: 'jangbu_ready{job="backup"}', values: '1x27' }
      - { series: 'jangbu_disk_free_bytes{job="disk"}', values: '50e9x4 1e9 1e9 1e9 50e9x20' }
      - { series: 'jangbu_disk_reserved_bytes{job="disk"}', values: '0x27' }
      - { series: 'jangbu_disk_size_bytes{job="disk"}', values: '100e9x27' }
      - { series: 'process_resident_memory_bytes{job="memory"}', values: '50x4 99 99 99 50x20' }
      - { series: 'jangbu_memory_limit_bytes{job="memory"}', values: '100x27' }
      - { series: 'jangbu_certificate_expiry_timestamp_seconds{job="certificate"}', values: '600x27' }
      - { series: 'jangbu_certificate_renewal_overdue{job="certificate"}', values: '0x4 1 1 1 0x20' }
      - { series: 'jangbu_controller_problems{job="controller",reason="QuorumLost"}', values: '0x4 1 1 1 0x20' }
    promql_expr_test:
      - { eval_time: 7m, expr: *first, exp_samples: [] }

  - name: a port scanner, a short-lived certificate and the faults of a single node page nobody
    interval: 1m
    input_series:
      - { series: 'jangbu_handshakes_rejected_total{job="jangbu",node="1"}', values: '0+1000x20' }
      - { series: 'jangbu_credentials_rejected_total{job="jangbu",node="1"}', values: '0+1000x20' }
      - { series: 'jangbu_shed_total{job="jangbu",node="1",class="connection"}', values: '0+1000x20' }
      - { series: 'jangbu_certificate_expiry_timestamp_seconds{job="jangbu",node="1"}', values: '3600+60x20' }
      - { series: 'jangbu_certificate_renewal_overdue{job="jangbu",node="1"}', values: '0x20' }
      - { series: 'jangbu_ready{job="jangbu",node="1"}', values: '1x20' }
      - { series: 'jangbu_writes_suspended{job="jangbu",node="1"}', values: '0x20' }
      - { series: 'jangbu_raft_voters{job="jangbu",node="1"}', values: '3x20' }
      - { series: 'jangbu_ready{job="jangbu",node="2"}', values: '0x20' }
      - { series: 'jangbu_writes_suspended{job="jangbu",node="2"}', values: '1x20' }
      - { series: 'jangbu_clock_skew_exceeded{job="jangbu",node="2"}', values: '1x20' }
      - { series: 'jangbu_log_unsynced_seconds{job="jangbu",node="2"}', values: '60x20' }
      - { series: 'jangbu_state_damaged{job="jangbu",node="2"}', values: '1x20' }
      - { series: 'jangbu_raft_is_read_replica{job="jangbu",node="4"}', values: '1x20' }
      - { series: 'jangbu_state_damaged{job="jangbu",node="4"}', values: '1x20' }
      - { series: 'jangbu_disk_free_bytes{job="jangbu",node="4"}', values: '0x20' }
      - { series: 'jangbu_disk_reserved_bytes{job="jangbu",node="4"}', values: '0x20' }
      - { series: 'jangbu_disk_size_bytes{job="jangbu",node="4"}', values: '100e9x20' }
    promql_expr_test:
      - { eval_time: 20m, expr: *first, exp_samples: [] }

  - name: an alert continues without a gap after its node dies at 5 minutes, and ends with the fault at 20 minutes
    interval: 15s
    input_series:
      - { series: 'up{job="node",instance="a"}', values: '1x20 0x58 1x20' }
      - { series: 'jangbu_disk_free_bytes{job="node",instance="a"}', values: '1e9x20 stale _x58 50e9x20' }
      - { series: 'jangbu_disk_reserved_bytes{job="node",instance="a"}', values: '0x20 stale _x58 0x20' }
      - { series: 'jangbu_disk_size_bytes{job="node",instance="a"}', values: '100e9x20 stale _x58 100e9x20' }
      - { series: 'jangbu_certificate_expiry_timestamp_seconds{job="node",instance="a"}', values: '600x20 stale _x58 1e9x20' }
      - { series: 'jangbu_certificate_renewal_overdue{job="node",instance="a"}', values: '1x20 stale _x58 0x20' }
      - { series: 'jangbu_continuous_backup_lag_seconds{job="node",instance="a"}', values: '300x20 stale _x58 0x20' }
      - { series: 'jangbu_ready{job="node",instance="a"}', values: '1x20 stale _x58 1x20' }
      - { series: 'jangbu_identities_locked_out{job="client",node="1"}', values: '1x20 stale' }
      - { series: 'jangbu_identities_locked_out{job="client",node="2"}', values: '0x26 1x52 0x20' }
    promql_expr_test:
      - eval_time: 25m
        expr: *last
        exp_samples:
          - { labels: '{alertname="JangbuDiskFilling", job="node"}', value: 1185 }
          - { labels: '{alertname="JangbuCertificateExpires", job="node"}', value: 1185 }
          - { labels: '{alertname="JangbuBackupBehind", job="node"}', value: 1185 }
          - { labels: '{alertname="JangbuClientLockedOut", job="client"}', value: 1305 }
      - eval_time: 19m
        expr: min(count_over_time(ALERTS{severity="critical", alertstate="firing"}[14m59s]))
        exp_samples: [{ labels: '{}', value: 60 }]

  - name: at low traffic, a partial failure pages, and the page outlasts the start of the warning
    interval: 15s
    input_series:
      - { series: 'jangbu_write_requests_total{job="rare",outcome="invalid"}', values: '0x4 1x4 2x4 3x4 4x4 5x4 6x4 7x4 8x4 9x4 10x4 11x4 12x4 13x4' }
      - { series: 'jangbu_write_requests_total{job="rare",outcome="ok"}', values: '0x4 1x4 2x4 3x4 4x4 5x4 6x4 7x4 8x4 9x4 10x4 11x4 12x4 13x4' }
    promql_expr_test:
      - eval_time: 16m
        expr: count by (severity) (ALERTS{alertstate="firing"})
        exp_samples: [{ labels: '{severity="critical"}', value: 1 }, { labels: '{severity="warning"}', value: 1 }]

  - name: recurring failures and rejections without a name cause warnings
    interval: 1m
    input_series:
      - { series: 'jangbu_write_requests_total{job="recurring",outcome="ok"}', values: '0+60x15' }
      - { series: 'jangbu_write_requests_total{job="recurring",outcome="invalid"}', values: '0 45 45 90 90 135 135 180 180 225 225 270 270 315 315 360' }
      - { series: 'jangbu_shed_total{job="limited",class="connection"}', values: '0+60x15' }
      - { series: 'jangbu_handshakes_rejected_total{job="distrusted",reason="aborted_by_client"}', values: '0+60x15' }
      - { series: 'jangbu_handshakes_rejected_total{job="scanned",reason="protocol"}', values: '0+60x15' }
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname, job) (ALERTS{severity="warning", alertstate="firing"})
        exp_samples:
          - { labels: '{alertname="JangbuWritesFailing", job="recurring"}', value: 1 }
          - { labels: '{alertname="JangbuClientLockedOut", job="limited"}', value: 1 }
          - { labels: '{alertname="JangbuClientLockedOut", job="distrusted"}', value: 1 }

  - name: the alerts on outcomes name the likely cause
    interval: 15s
    input_series:
      - { series: 'jangbu_write_requests_total{job="jangbu",outcome="ok"}', values: '0+60x20' }
      - { series: 'jangbu_write_requests_total{job="jangbu",outcome="timed_out"}', values: '0+10x20' }
      - { series: 'jangbu_write_requests_total{job="jangbu",outcome="quota_exceeded"}', values: '0+30x20' }
      - { series: 'jangbu_ready{job="jangbu"}', values: '1x20' }
      - { series: 'jangbu_continuous_backup_lag_seconds{job="jangbu",location="s3://a"}', values: '0+15x20' }
      - { series: 'jangbu_continuous_backup_reporting{job="jangbu",location="s3://a"}', values: '1x20' }
      - { series: 'jangbu_continuous_backup_lag_seconds{job="jangbu",location="/b"}', values: '0+15x20' }
      - { series: 'jangbu_continuous_backup_reporting{job="jangbu",location="/b"}', values: '0x20' }
    alert_rule_test:
      - alertname: JangbuWritesFailing
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu }
            exp_annotations:
              summary: "40% of the write requests to jangbu are failing, mostly with the outcome quota_exceeded"
              runbook_url: docs/operating/runbook/JangbuWritesFailing.md
      - alertname: JangbuBackupBehind
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, location: "s3://a" }
            exp_annotations:
              summary: "the continuous backup of jangbu at s3://a is 5m 0s behind: it is running, but can't store the changes"
              runbook_url: docs/operating/runbook/JangbuBackupBehind.md
          - exp_labels: { severity: critical, job: jangbu, location: /b }
            exp_annotations:
              summary: "the continuous backup of jangbu at /b is 5m 0s behind: it isn't running, or can't reach the cluster"
              runbook_url: docs/operating/runbook/JangbuBackupBehind.md

  # In the next tests, each job is again one case. The query returns the firing alerts.
  - name: disks, memory and damage are critical only when payments or data are at risk
    interval: 1m
    input_series:
      - { series: 'jangbu_disk_free_bytes{job="tenth"}', values: '10e9x20' }
      - { series: 'jangbu_disk_reserved_bytes{job="tenth"}', values: '0x20' }
      - { series: 'jangbu_disk_size_bytes{job="tenth"}', values: '100e9x20' }
      - { series: 'jangbu_disk_free_bytes{job="reserved"}', values: '20e9x20' }
      - { series: 'jangbu_disk_reserved_bytes{job="reserved"}', values: '16e9x20' }
      - { series: 'jangbu_disk_size_bytes{job="reserved"}', values: '100e9x20' }
      - { series: 'jangbu_disk_free_bytes{job="small"}', values: '3e8x20' }
      - { series: 'jangbu_disk_reserved_bytes{job="small"}', values: '0x20' }
      - { series: 'jangbu_disk_size_bytes{job="small"}', values: '1e9x20' }
      - { series: 'jangbu_disk_free_bytes{job="full-tomorrow"}', values: '80e9-80e6x20' }
      - { series: 'jangbu_disk_free_bytes{job="full-next-week"}', values: '80e9-8e6x20' }
      - { series: 'jangbu_disk_free_bytes{job="snapshot",node="1"}', values: '8e9x20' }
      - { series: 'jangbu_snapshot_size_bytes{job="snapshot",node="2"}', values: '8e9x20' }
      - { series: 'jangbu_log_unpurged_bytes{job="long-log"}', values: '8e9x20' }
      - { series: 'jangbu_log_unpurged_bytes{job="short-log"}', values: '2e9x20' }
      - { series: 'process_resident_memory_bytes{job="memory"}', values: '95x20' }
      - { series: 'jangbu_memory_limit_bytes{job="memory"}', values: '100x20' }
      - { series: 'jangbu_state_damaged{job="majority",node="1"}', values: '1x20' }
      - { series: 'jangbu_state_damaged{job="majority",node="2"}', values: '1x20' }
      - { series: 'jangbu_raft_voters{job="majority",node="1"}', values: '3x20' }
      - { series: 'jangbu_state_repairs_recent{job="repaired"}', values: '1x20' }
      - { series: 'jangbu_snapshots_refused_total{job="refused"}', values: '0 1x19' }
    promql_expr_test:
      - eval_time: 20m
        expr: &firing group by (alertname, severity, job) (ALERTS{alertstate="firing"})
        exp_samples:
          - { labels: '{alertname="JangbuDiskFilling", severity="warning", job="tenth"}', value: 1 }
          - { labels: '{alertname="JangbuDiskFilling", severity="warning", job="reserved"}', value: 1 }
          - { labels: '{alertname="JangbuDiskFilling", severity="critical", job="reserved"}', value: 1 }
          - { labels: '{alertname="JangbuDiskFilling", severity="critical", job="small"}', value: 1 }
          - { labels: '{alertname="JangbuDiskFilling", severity="warning", job="full-tomorrow"}', value: 1 }
          - { labels: '{alertname="JangbuDiskFilling", severity="warning", job="snapshot"}', value: 1 }
          - { labels: '{alertname="JangbuDiskFilling", severity="warning", job="long-log"}', value: 1 }
          - { labels: '{alertname="JangbuMemoryHigh", severity="warning", job="memory"}', value: 1 }
          - { labels: '{alertname="JangbuMemoryHigh", severity="critical", job="memory"}', value: 1 }
          - { labels: '{alertname="JangbuStateDamaged", severity="warning", job="majority"}', value: 1 }
          - { labels: '{alertname="JangbuStateDamaged", severity="critical", job="majority"}', value: 1 }
          - { labels: '{alertname="JangbuStateDamaged", severity="warning", job="repaired"}', value: 1 }
          - { labels: '{alertname="JangbuStateDamaged", severity="warning", job="refused"}', value: 1 }

  - name: an overdue certificate is critical only if it is a node's and expires within a day
    interval: 1m
    input_series:
      - { series: 'jangbu_certificate_expiry_timestamp_seconds{job="in-two-days"}', values: '172800x6' }
      - { series: 'jangbu_certificate_renewal_overdue{job="in-two-days"}', values: '1x6' }
      - { series: 'jangbu_certificate_expiry_timestamp_seconds{job="in-a-day"}', values: '86400x6' }
      - { series: 'jangbu_certificate_renewal_overdue{job="in-a-day"}', values: '1x6' }
      - { series: 'jangbu_client_certificate_renewal_overdue{job="client"}', values: '1x6' }
      - { series: 'jangbu_certificate_reload_failed{job="reload"}', values: '1x6' }
      - { series: 'jangbu_oidc_key_files_unusable{job="keys"}', values: '1x6' }
    promql_expr_test:
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="JangbuCertificateExpires", severity="warning", job="in-two-days"}', value: 1 }
          - { labels: '{alertname="JangbuCertificateExpires", severity="critical", job="in-a-day"}', value: 1 }
          - { labels: '{alertname="JangbuCertificateExpires", severity="warning", job="client"}', value: 1 }
          - { labels: '{alertname="JangbuCertificateExpires", severity="warning", job="reload"}', value: 1 }
          - { labels: '{alertname="JangbuOidcKeysStale", severity="warning", job="keys"}', value: 1 }

  - name: each symptom of a warning fires when it lasts or recurs
    interval: 1m
    input_series:
      - { series: 'process_start_time_seconds{job="jangbu-one-restart"}', values: '1x10 2x10' }
      - { series: 'process_start_time_seconds{job="jangbu-restarts"}', values: '1 2 3 4x20' }
      - { series: 'jangbu_ready{job="not-ready",node="1"}', values: '1x20' }
      - { series: 'jangbu_ready{job="not-ready",node="2"}', values: '0x20' }
      - { series: 'jangbu_raft_replication_lag_entries{job="behind",peer="2"}', values: '5000x20' }
      - { series: 'jangbu_raft_replication_lag_entries{job="just-behind",peer="2"}', values: '0x18 5000 5000' }
      - { series: 'jangbu_clock_skew_exceeded{job="skew"}', values: '1x20' }
      - { series: 'jangbu_shed_total{job="shedding",class="import"}', values: '0+10x20' }
      - { series: 'jangbu_shed_total{job="spike",class="start"}', values: '0x15 1000x4' }
      - { series: 'process_open_fds{job="jangbu-descriptors"}', values: '900x20' }
      - { series: 'process_max_fds{job="jangbu-descriptors"}', values: '1000x20' }
      - { series: 'jangbu_snapshot_files{job="files"}', values: '360000x20' }
      - { series: 'jangbu_id_filter_memory_bytes{job="filters"}', values: '900x20' }
      - { series: 'jangbu_id_filter_memory_limit_bytes{job="filters"}', values: '1000x20' }
      - { series: 'jangbu_fraud_overdue_freezes{job="fraud"}', values: '1x20' }
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="JangbuNodeDown", severity="warning", job="jangbu-restarts"}', value: 1 }
          - { labels: '{alertname="JangbuNodeNotReady", severity="warning", job="not-ready"}', value: 1 }
          - { labels: '{alertname="JangbuNodeNotReady", severity="warning", job="behind"}', value: 1 }
          - { labels: '{alertname="JangbuClockDrift", severity="warning", job="skew"}', value: 1 }
          - { labels: '{alertname="JangbuNearCapacity", severity="warning", job="shedding"}', value: 1 }
          - { labels: '{alertname="JangbuNearLimit", severity="warning", job="jangbu-descriptors"}', value: 1 }
          - { labels: '{alertname="JangbuNearLimit", severity="warning", job="files"}', value: 1 }
          - { labels: '{alertname="JangbuNearLimit", severity="warning", job="filters"}', value: 1 }
          - { labels: '{alertname="JangbuFraudBehind", severity="warning", job="fraud"}', value: 1 }

  - name: a node that does not answer fires after a minute, until it answers
    interval: 30s
    input_series:
      - { series: 'up{job="jangbu", instance="a:7402"}', values: '1 0 0 0 0 1 1' }
      - { series: 'up{job="jangbu", instance="b:7402"}', values: '1x6' }
      - { series: 'up{job="other", instance="c:1"}', values: '0x6' }
    alert_rule_test:
      - { alertname: JangbuNodeDown, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuNodeDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, instance: "a:7402" }
            exp_annotations:
              summary: "a:7402 of jangbu isn't responding"
              runbook_url: docs/operating/runbook/JangbuNodeDown.md
      - { alertname: JangbuNodeDown, eval_time: 3m, exp_alerts: [] }

  - name: a disk that hangs fires, one that pauses doesn't
    interval: 15s
    input_series:
      - { series: 'jangbu_log_unsynced_seconds{job="jangbu",node="1"}', values: '0 6 21 36 51' }
      - { series: 'jangbu_log_unsynced_seconds{job="jangbu",node="2"}', values: '0 6 0 6 0' }
    alert_rule_test:
      - alertname: JangbuDiskStalled
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1" }
            exp_annotations:
              summary: "the disk of node 1 of jangbu hasn't completed a sync for 51s"
              runbook_url: docs/operating/runbook/JangbuDiskStalled.md

  - name: one of three lost leaves no margin, two of five lost as well, one of five does not
    interval: 30s
    input_series:
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu",node="1"}', values: '1x8' }
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu",node="2"}', values: '1x8' }
      - { series: 'jangbu_raft_voters{job="jangbu",node="1"}', values: '3x8' }
      - { series: 'jangbu_raft_voters{job="jangbu",node="2"}', values: '3x8' }
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu-five",node="1"}', values: '1x8' }
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu-five",node="2"}', values: '1x8' }
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu-five",node="3"}', values: '1x8' }
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu-five",node="4"}', values: '1 1 0x6' }
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu-five",node="5"}', values: '0x8' }
      - { series: 'jangbu_raft_voters{job="jangbu-five",node="1"}', values: '5x8' }
      # A learner that serves is no help.
      - { series: 'jangbu_ready{job="jangbu",node="4"}', values: '1x8' }
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu",node="4"}', values: '0x8' }
    alert_rule_test:
      - { alertname: JangbuQuorumMarginZero, eval_time: 1m30s, exp_alerts: [] }
      - alertname: JangbuQuorumMarginZero
        eval_time: 2m30s
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu }
            exp_annotations:
              summary: "jangbu can't tolerate another node failure"
              runbook_url: docs/operating/runbook/JangbuQuorumMarginZero.md
      - alertname: JangbuQuorumMarginZero
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu }
            exp_annotations:
              summary: "jangbu can't tolerate another node failure"
              runbook_url: docs/operating/runbook/JangbuQuorumMarginZero.md
          - exp_labels: { severity: warning, job: jangbu-five }
            exp_annotations:
              summary: "jangbu-five can't tolerate another node failure"
              runbook_url: docs/operating/runbook/JangbuQuorumMarginZero.md

  - name: a rolling restart of three nodes does not fire, ten leaders in a quarter of an hour do
    interval: 30s
    input_series:
      - { series: 'jangbu_raft_leader_changes_total{job="jangbu",node="1"}', values: '1x10 2x10 3x10 4x30' }
      - { series: 'jangbu_raft_leader_changes_total{job="jangbu-restless",node="1"}', values: '1+1x60' }
    alert_rule_test:
      - alertname: JangbuClusterSlow
        eval_time: 17m
        exp_alerts:
          - exp_labels: { severity: warning, reason: elections, job: jangbu-restless }
            exp_annotations:
              summary: "the leader of jangbu-restless has changed 30 times in 15 minutes"
              runbook_url: docs/operating/runbook/JangbuClusterSlow.md

  - name: JangbuReplicasDiverged fires at the first one, and for an hour
    interval: 30s
    input_series:
      - { series: 'jangbu_digest_mismatches_total{job="jangbu",node="1"}', values: '0x200' }
      - { series: 'jangbu_digest_mismatches_total{job="jangbu",node="2"}', values: '0x3 1x200' }
    alert_rule_test:
      - { alertname: JangbuReplicasDiverged, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuReplicasDiverged
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, node: "2" }
            exp_annotations:
              summary: "replicas of jangbu have diverged, as reported by node 2"
              runbook_url: docs/operating/runbook/JangbuReplicasDiverged.md
      - { alertname: JangbuReplicasDiverged, eval_time: 70m, exp_alerts: [] }

  - name: a clock fires if two nodes see it drift; one alone sees latency
    interval: 30s
    input_series:
      - { series: 'jangbu_clock_offset_seconds{job="jangbu",node="1",peer="3"}', values: '0.4x40' }
      - { series: 'jangbu_clock_offset_seconds{job="jangbu",node="2",peer="3"}', values: '0.4x40' }
      - { series: 'jangbu_clock_offset_seconds{job="jangbu",node="1",peer="2"}', values: '-0.4x40' }
      - { series: 'jangbu_clock_offset_seconds{job="jangbu",node="3",peer="1"}', values: '0.01x40' }
    alert_rule_test:
      - { alertname: JangbuClockDrift, eval_time: 4m, exp_alerts: [] }
      - alertname: JangbuClockDrift
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "3" }
            exp_annotations:
              summary: "the clock of node 3 of jangbu differs from the other nodes' clocks"
              runbook_url: docs/operating/runbook/JangbuClockDrift.md

  - name: a clock that has jumped pages, unless it returns within 30 seconds
    interval: 15s
    input_series:
      - { series: 'jangbu_clock_jump_seconds{job="jangbu",node="1"}', values: '0x3 600x20' }
      - { series: 'jangbu_clock_jump_seconds{job="jangbu",node="2"}', values: '0x3 600x2 0x20' }
    alert_rule_test:
      - { alertname: JangbuClockDrift, eval_time: 90s, exp_alerts: [] }
      - alertname: JangbuClockDrift
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, node: "1" }
            exp_annotations:
              summary: "the clock of node 1 of jangbu has jumped 10m 0s ahead"
              runbook_url: docs/operating/runbook/JangbuClockDrift.md

  - name: log time that is ahead fires while most nodes see it
    interval: 30s
    input_series:
      - { series: 'jangbu_log_time_ahead_seconds{job="jangbu",node="1"}', values: '600x10 0x10' }
      - { series: 'jangbu_log_time_ahead_seconds{job="jangbu",node="2"}', values: '600x10 0x10' }
      - { series: 'jangbu_log_time_ahead_seconds{job="jangbu",node="3"}', values: '0x10 600x10' }
    alert_rule_test:
      - { alertname: JangbuLogTimeAhead, eval_time: 30s, exp_alerts: [] }
      - alertname: JangbuLogTimeAhead
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu }
            exp_annotations:
              summary: "log time in jangbu is 10m 0s ahead of the nodes' clocks"
              runbook_url: docs/operating/runbook/JangbuLogTimeAhead.md
      - { alertname: JangbuLogTimeAhead, eval_time: 8m, exp_alerts: [] }

  - name: keys that were never fetched, or are no longer fetched, fire until the next fetch
    interval: 1m
    input_series:
      - { series: 'jangbu_oidc_keys_fetched_timestamp_seconds{job="jangbu",node="1",provider="pods"}', values: '0+60x50' }
      - { series: 'jangbu_oidc_keys_fetched_timestamp_seconds{job="jangbu",node="1",provider="corp"}', values: '0+60x20 1200x18 2400+60x10' }
      - { series: 'jangbu_oidc_keys_fetched_timestamp_seconds{job="jangbu",node="2",provider="corp"}', values: '0x19 1200+60x30' }
    alert_rule_test:
      - alertname: JangbuOidcKeysStale
        eval_time: 18m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "2", provider: corp }
            exp_annotations:
              summary: "node 2 of jangbu has no up-to-date keys for OIDC provider corp"
              runbook_url: docs/operating/runbook/JangbuOidcKeysStale.md
      - { alertname: JangbuOidcKeysStale, eval_time: 34m, exp_alerts: [] }
      - alertname: JangbuOidcKeysStale
        eval_time: 38m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1", provider: corp }
            exp_annotations:
              summary: "node 1 of jangbu has no up-to-date keys for OIDC provider corp"
              runbook_url: docs/operating/runbook/JangbuOidcKeysStale.md
      - { alertname: JangbuOidcKeysStale, eval_time: 41m, exp_alerts: [] }

  - name: a provider whose authors near their limit fires until the limit is raised
    interval: 1m
    input_series:
      - { series: 'jangbu_oidc_authors_usage_ratio{job="jangbu",node="1",provider="corp"}', values: '0.7 0.7 0.9 0.9 0.45 0.45' }
      - { series: 'jangbu_oidc_authors_usage_ratio{job="jangbu",node="1",provider="pods"}', values: '0.1x5' }
    alert_rule_test:
      - { alertname: JangbuQuotaFilling, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuQuotaFilling
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, provider: corp }
            exp_annotations:
              summary: "jangbu has used 90% of the author limit of OIDC provider corp"
              runbook_url: docs/operating/runbook/JangbuQuotaFilling.md
      - { alertname: JangbuQuotaFilling, eval_time: 5m, exp_alerts: [] }

  - name: a change that is in no backup for a day fires, an idle cluster does not
    interval: 5m
    input_series:
      # The backup reports all the time, and archives nothing.
      - { series: 'jangbu_backup_lag_seconds{job="jangbu",node="1"}', values: '90000+300x36' }
      - { series: 'jangbu_backup_newest_timestamp_seconds{job="jangbu",node="1"}', values: '1+300x36' }
      - { series: 'jangbu_ready{job="jangbu",node="1"}', values: '1x36' }
      - { series: 'jangbu_backup_lag_seconds{job="jangbu-idle",node="1"}', values: '0x36' }
      - { series: 'jangbu_backup_newest_timestamp_seconds{job="jangbu-idle",node="1"}', values: '1x36' }
      - { series: 'jangbu_ready{job="jangbu-idle",node="1"}', values: '1x36' }
      # A node that is cut off has missed the last report.
      - { series: 'jangbu_backup_lag_seconds{job="jangbu-idle",node="2"}', values: '90000+300x36' }
      - { series: 'jangbu_backup_newest_timestamp_seconds{job="jangbu-idle",node="2"}', values: '0x36' }
      - { series: 'jangbu_ready{job="jangbu-idle",node="2"}', values: '0x36' }
    alert_rule_test:
      - { alertname: JangbuBackupStale, eval_time: 1h55m, exp_alerts: [] }
      - alertname: JangbuBackupStale
        eval_time: 2h15m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu }
            exp_annotations:
              summary: "jangbu has changes that haven't been backed up; the oldest is from 1d 3h 15m 0s ago"
              runbook_url: docs/operating/runbook/JangbuBackupStale.md

  - name: a cluster that never had a backup fires after an hour, unless it is empty
    interval: 5m
    input_series:
      - { series: 'jangbu_backup_lag_seconds{job="jangbu",node="1"}', values: '0+300x24' }
      - { series: 'jangbu_backup_newest_timestamp_seconds{job="jangbu",node="1"}', values: '0x24' }
      - { series: 'jangbu_backup_lag_seconds{job="jangbu-empty",node="1"}', values: '0x24' }
      - { series: 'jangbu_backup_newest_timestamp_seconds{job="jangbu-empty",node="1"}', values: '0x24' }
    alert_rule_test:
      - { alertname: JangbuBackupStale, eval_time: 55m, exp_alerts: [] }
      - alertname: JangbuBackupStale
        eval_time: 1h15m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu }
            exp_annotations:
              summary: "jangbu has changes that haven't been backed up; the oldest is from 1h 15m 0s ago"
              runbook_url: docs/operating/runbook/JangbuBackupStale.md

  - name: a node is near its capacity when one kind of its threads is
    interval: 30s
    input_series:
      - { series: 'jangbu_busy_seconds_total{job="jangbu",node="1",threads="clients"}', values: '0+27x60' }
      - { series: 'jangbu_busy_seconds_total{job="jangbu",node="1",threads="core"}', values: '0+3x60' }
      - { series: 'jangbu_busy_seconds_total{job="jangbu",node="2",threads="clients"}', values: '0+21x60' }
    alert_rule_test:
      - { alertname: JangbuNearCapacity, eval_time: 9m, exp_alerts: [] }
      - alertname: JangbuNearCapacity
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1" }
            exp_annotations:
              summary: "node 1 of jangbu is busy more than 80% of the time, or is shedding requests"
              runbook_url: docs/operating/runbook/JangbuNearCapacity.md

  - name: slow payments fire after five minutes, slow reads do not
    interval: 30s
    input_series:
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="create_transfers",le="0.0512"}', values: '0x40' }
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="create_transfers",le="0.8192"}', values: '0+10x40' }
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="create_transfers",le="+Inf"}', values: '0+10x40' }
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="query_transfers",le="0.0512"}', values: '0x40' }
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="query_transfers",le="0.8192"}', values: '0+10x40' }
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="query_transfers",le="+Inf"}', values: '0+10x40' }
    alert_rule_test:
      - { alertname: JangbuClusterSlow, eval_time: 4m, exp_alerts: [] }
      - alertname: JangbuClusterSlow
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: warning, reason: latency, job: jangbu }
            exp_annotations:
              summary: "p99 payment latency in jangbu is 811.5ms"
              runbook_url: docs/operating/runbook/JangbuClusterSlow.md

  - name: fast payments do not fire
    interval: 30s
    input_series:
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="create_transfers",le="0.0512"}', values: '0+10x40' }
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="create_transfers",le="0.8192"}', values: '0+10x40' }
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="create_transfers",le="+Inf"}', values: '0+10x40' }
    alert_rule_test:
      - { alertname: JangbuClusterSlow, eval_time: 8m, exp_alerts: [] }

  - name: the node with the slow disk fires, not the others
    interval: 30s
    input_series:
      - { series: 'jangbu_log_sync_duration_seconds_bucket{job="jangbu",node="1",le="0.0512"}', values: '0x40' }
      - { series: 'jangbu_log_sync_duration_seconds_bucket{job="jangbu",node="1",le="0.8192"}', values: '0+10x40' }
      - { series: 'jangbu_log_sync_duration_seconds_bucket{job="jangbu",node="1",le="+Inf"}', values: '0+10x40' }
      - { series: 'jangbu_log_sync_duration_seconds_bucket{job="jangbu",node="2",le="0.0512"}', values: '0+10x40' }
      - { series: 'jangbu_log_sync_duration_seconds_bucket{job="jangbu",node="2",le="0.8192"}', values: '0+10x40' }
      - { series: 'jangbu_log_sync_duration_seconds_bucket{job="jangbu",node="2",le="+Inf"}', values: '0+10x40' }
    alert_rule_test:
      - alertname: JangbuClusterSlow
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: warning, reason: disk, job: jangbu, node: "1" }
            exp_annotations:
              summary: "p99 disk sync latency on node 1 of jangbu is 811.5ms"
              runbook_url: docs/operating/runbook/JangbuClusterSlow.md

  - name: lost log lines fire for a quarter of an hour
    interval: 30s
    input_series:
      - { series: 'jangbu_log_lines_lost_total{job="jangbu",node="1"}', values: '0 0 100x60' }
      - { series: 'jangbu_log_lines_lost_total{job="jangbu",node="2"}', values: '0x60' }
    alert_rule_test:
      - alertname: JangbuLogLinesLost
        eval_time: 1m30s
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1" }
            exp_annotations:
              summary: "node 1 of jangbu is dropping log lines"
              runbook_url: docs/operating/runbook/JangbuLogLinesLost.md
      - { alertname: JangbuLogLinesLost, eval_time: 20m, exp_alerts: [] }

  - name: a quota fires before it refuses anything
    interval: 30s
    input_series:
      - { series: 'jangbu_quota_usage_ratio{job="jangbu",node="1",resource="accounts",scope="ledger"}', values: '0.72 0.72 0.9 0.9 1x20' }
      - { series: 'jangbu_quota_usage_ratio{job="jangbu",node="1",resource="accounts",scope="cluster"}', values: '0.7x24' }
    alert_rule_test:
      - { alertname: JangbuQuotaFilling, eval_time: 30s, exp_alerts: [] }
      - alertname: JangbuQuotaFilling
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, resource: accounts, scope: ledger }
            exp_annotations:
              summary: "jangbu has used 90% of a ledger quota for accounts"
              runbook_url: docs/operating/runbook/JangbuQuotaFilling.md

  - name: id filters beyond their limit fire while pages are read, also if none is in memory
    interval: 1m
    input_series:
      # Less than a chunk.
      - { series: 'jangbu_id_filter_bytes{job="jangbu",node="1"}', values: '1000000x20' }
      - { series: 'jangbu_id_filter_memory_bytes{job="jangbu",node="1"}', values: '0x20' }
      - { series: 'jangbu_id_filter_memory_limit_bytes{job="jangbu",node="1"}', values: '65536x20' }
      - { series: 'jangbu_id_filter_page_reads_total{job="jangbu",node="1"}', values: '0+600x20' }
      # No memory.
      - { series: 'jangbu_id_filter_bytes{job="jangbu",node="2"}', values: '1000000x20' }
      - { series: 'jangbu_id_filter_memory_bytes{job="jangbu",node="2"}', values: '0x20' }
      - { series: 'jangbu_id_filter_memory_limit_bytes{job="jangbu",node="2"}', values: '0x20' }
      - { series: 'jangbu_id_filter_page_reads_total{job="jangbu",node="2"}', values: '0+600x20' }
      # Ascending ids, and a rare lookup.
      - { series: 'jangbu_id_filter_bytes{job="jangbu",node="3"}', values: '1000000x20' }
      - { series: 'jangbu_id_filter_memory_bytes{job="jangbu",node="3"}', values: '0x20' }
      - { series: 'jangbu_id_filter_memory_limit_bytes{job="jangbu",node="3"}', values: '65536x20' }
      - { series: 'jangbu_id_filter_page_reads_total{job="jangbu",node="3"}', values: '0+1x20' }
      # Filters that fit are being loaded.
      - { series: 'jangbu_id_filter_bytes{job="jangbu",node="4"}', values: '1000000x20' }
      - { series: 'jangbu_id_filter_memory_bytes{job="jangbu",node="4"}', values: '0x20' }
      - { series: 'jangbu_id_filter_memory_limit_bytes{job="jangbu",node="4"}', values: '2000000x20' }
      - { series: 'jangbu_id_filter_page_reads_total{job="jangbu",node="4"}', values: '0+600x20' }
    alert_rule_test:
      - { alertname: JangbuNearLimit, eval_time: 10m, exp_alerts: [] }
      - alertname: JangbuNearLimit
        eval_time: 18m
        exp_alerts:
          - exp_labels: { severity: warning, limit: id_filters, job: jangbu, node: "1" }
            exp_annotations:
              summary: "node 1 of jangbu is approaching its limit on id_filters"
              runbook_url: docs/operating/runbook/JangbuNearLimit.md
          - exp_labels: { severity: warning, limit: id_filters, job: jangbu, node: "2" }
            exp_annotations:
              summary: "node 2 of jangbu is approaching its limit on id_filters"
              runbook_url: docs/operating/runbook/JangbuNearLimit.md

  - name: memory above 80 % of a known limit fires
    interval: 30s
    input_series:
      - { series: 'process_resident_memory_bytes{job="jangbu",node="1"}', values: '900x6' }
      - { series: 'process_resident_memory_bytes{job="jangbu",node="2"}', values: '700x6' }
      - { series: 'process_resident_memory_bytes{job="jangbu",node="3"}', values: '900x6' }
      - { series: 'jangbu_memory_limit_bytes{job="jangbu",node="1"}', values: '1000x6' }
      - { series: 'jangbu_memory_limit_bytes{job="jangbu",node="2"}', values: '1000x6' }
      - { series: 'jangbu_memory_limit_bytes{job="jangbu",node="3"}', values: '0x6' }
    alert_rule_test:
      - alertname: JangbuMemoryHigh
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1" }
            exp_annotations:
              summary: "node 1 of jangbu is using 90% of its memory"
              runbook_url: docs/operating/runbook/JangbuMemoryHigh.md

  - name: a publisher that stays behind or is down fires, and is not taken for a cluster
    interval: 30s
    input_series:
      - { series: 'jangbu_publish_lag_seconds{job="publish",instance="stuck"}', values: '0+30x8' }
      - { series: 'up{job="publish",instance="stuck"}', values: '1x8' }
      - { series: 'jangbu_publish_lag_seconds{job="publish",instance="recovers"}', values: '0 0 30 60 90 0 0 0 0' }
      - { series: 'up{job="publish-shop",instance="exited"}', values: '1 1 1 0 0 0 0 0 0' }
    alert_rule_test:
      - { alertname: JangbuPublisherBehind, eval_time: 2m, exp_alerts: [] }
      - alertname: JangbuPublisherBehind
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: publish, instance: stuck }
            exp_annotations:
              summary: "publisher stuck of publish is down or more than a minute behind"
              runbook_url: docs/operating/runbook/JangbuPublisherBehind.md
          - exp_labels: { severity: warning, job: publish-shop, instance: exited }
            exp_annotations:
              summary: "publisher exited of publish-shop is down or more than a minute behind"
              runbook_url: docs/operating/runbook/JangbuPublisherBehind.md
      - { alertname: JangbuNoLeader, eval_time: 4m, exp_alerts: [] }

  - name: a transparency log's writer that stays behind fires, as does an auditor that has exited
    interval: 30s
    input_series:
      - { series: 'jangbu_tlog_lag_seconds{job="tlog-write",instance="stuck"}', values: '0+30x8' }
      - { series: 'jangbu_tlog_lag_seconds{job="tlog-write",instance="recovers"}', values: '0 0 30 60 90 0 0 0 0' }
      - { series: 'up{job="tlog-audit",instance="exited"}', values: '1 1 1 0 0 0 0 0 0' }
      - { series: 'jangbu_tlog_failures_total{job="tlog-write",instance="restarts"}', values: '0 0 0 1 2 3 1 2 3 1 2' }
    promql_expr_test:
      - eval_time: 5m
        expr: count(ALERTS{instance="restarts", alertstate="firing"})
        exp_samples: [{ labels: '{}', value: 1 }]
    alert_rule_test:
      - { alertname: JangbuTlogBehind, eval_time: 2m, exp_alerts: [] }
      - alertname: JangbuTlogBehind
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: tlog-write, instance: stuck }
            exp_annotations:
              summary: "jangbu-tlog on stuck of tlog-write is down or more than a minute behind"
              runbook_url: docs/operating/runbook/JangbuTlogBehind.md
          - exp_labels: { severity: warning, job: tlog-audit, instance: exited }
            exp_annotations:
              summary: "jangbu-tlog on exited of tlog-audit is down or more than a minute behind"
              runbook_url: docs/operating/runbook/JangbuTlogBehind.md

  - name: fraud detection that stays behind or is down fires, and a short replay does not
    interval: 1m
    input_series:
      - { series: 'jangbu_fraud_caught_up_timestamp_seconds{job="fraud",instance="stuck"}', values: '0x8' }
      - { series: 'jangbu_fraud_caught_up_timestamp_seconds{job="fraud",instance="replays"}', values: '0 0 0 0 240+60x4' }
      - { series: 'up{job="fraud",instance="exited"}', values: '1 1 0x6' }
    alert_rule_test:
      - { alertname: JangbuFraudBehind, eval_time: 5m, exp_alerts: [] }
      - alertname: JangbuFraudBehind
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: fraud, instance: stuck }
            exp_annotations:
              summary: "fraud detection on stuck is down, is behind, or hasn't lifted an expired freeze"
              runbook_url: docs/operating/runbook/JangbuFraudBehind.md
          - exp_labels: { severity: warning, job: fraud, instance: exited }
            exp_annotations:
              summary: "fraud detection on exited is down, is behind, or hasn't lifted an expired freeze"
              runbook_url: docs/operating/runbook/JangbuFraudBehind.md

  - name: a used-up budget of freezes fires for an hour, also if that was before the first scrape
    interval: 5m
    input_series:
      - { series: 'jangbu_fraud_over_budget_total{job="fraud",instance="a"}', values: '0x14 3x20' }
      - { series: 'jangbu_fraud_over_budget_total{job="fraud-new",instance="b"}', values: '2x35' }
    alert_rule_test:
      - alertname: JangbuFraudBudgetExhausted
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: fraud-new }
            exp_annotations:
              summary: "fraud-new has exhausted its hourly freeze budget, so some accounts weren't frozen"
              runbook_url: docs/operating/runbook/JangbuFraudBudgetExhausted.md
      - alertname: JangbuFraudBudgetExhausted
        eval_time: 80m
        exp_alerts:
          - exp_labels: { severity: warning, job: fraud }
            exp_annotations:
              summary: "fraud has exhausted its hourly freeze budget, so some accounts weren't frozen"
              runbook_url: docs/operating/runbook/JangbuFraudBudgetExhausted.md
      - { alertname: JangbuFraudBudgetExhausted, eval_time: 150m, exp_alerts: [] }

  - name: an empty volume without a quorum is critical, and a voter that is down is a warning
    interval: 1m
    input_series:
      - { series: 'jangbu_controller_problems{job="controller-jangbu",reason="EmptyVolume"}', values: '1x7 0' }
      - { series: 'jangbu_controller_problems{job="controller-jangbu",reason="VoterDown"}', values: '1x8' }
      - { series: 'jangbu_controller_problems{job="controller-jangbu",reason="StateLost"}', values: '0x8' }
    alert_rule_test:
      - { alertname: JangbuControllerProblem, eval_time: 4m, exp_alerts: [] }
      - alertname: JangbuClusterLost
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, job: controller-jangbu, reason: EmptyVolume }
            exp_annotations:
              summary: "controller-jangbu can't find a quorum, and has suspended repairs: EmptyVolume"
              runbook_url: docs/operating/runbook/JangbuClusterLost.md
      - alertname: JangbuControllerProblem
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: controller-jangbu, reason: VoterDown }
            exp_annotations:
              summary: "controller-jangbu needs manual intervention: VoterDown"
              runbook_url: docs/operating/runbook/JangbuControllerProblem.md
      - { alertname: JangbuClusterLost, eval_time: 8m, exp_alerts: [] }

  - name: a controller whose pod is gone fires, until another pod answers
    interval: 1m
    input_series:
      - { series: 'up{job="controller-jangbu",instance="a"}', values: '1 stale' }
      - { series: 'up{job="controller-jangbu",instance="b"}', values: '_x8 0 1' }
      - { series: 'up{job="controller-manager"}', values: '0x9' }
    alert_rule_test:
      - { alertname: JangbuControllerProblem, eval_time: 4m, exp_alerts: [] }
      - alertname: JangbuControllerProblem
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, reason: ControllerDown, job: controller-jangbu }
            exp_annotations:
              summary: "controller-jangbu isn't responding; certificate renewals and repairs have stopped"
              runbook_url: docs/operating/runbook/JangbuControllerProblem.md
      - alertname: JangbuControllerProblem
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: warning, reason: ControllerDown, job: controller-jangbu }
            exp_annotations:
              summary: "controller-jangbu isn't responding; certificate renewals and repairs have stopped"
              runbook_url: docs/operating/runbook/JangbuControllerProblem.md
      - { alertname: JangbuControllerProblem, eval_time: 9m, exp_alerts: [] }

  - name: an upgrade fires after an hour, until it has finished
    interval: 1m
    input_series:
      - { series: 'jangbu_controller_voters_outdated{job="controller-jangbu"}', values: '3 2x61 0' }
    alert_rule_test:
      - { alertname: JangbuControllerProblem, eval_time: 59m, exp_alerts: [] }
      - alertname: JangbuControllerProblem
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, reason: UpgradeUnfinished, job: controller-jangbu }
            exp_annotations:
              summary: "controller-jangbu hasn't finished upgrading the voters after an hour"
              runbook_url: docs/operating/runbook/JangbuControllerProblem.md
      - { alertname: JangbuControllerProblem, eval_time: 63m, exp_alerts: [] }

  - name: a missing read replica is only a warning
    interval: 1m
    input_series:
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu",node="1"}', values: '1x5' }
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu",node="2"}', values: '1x5' }
      - { series: 'jangbu_raft_is_healthy_voter{job="jangbu",node="3"}', values: '1x5' }
      - { series: 'jangbu_raft_voters{job="jangbu",node="1"}', values: '3x5' }
      - { series: 'up{job="jangbu",instance="jangbu-1"}', values: '1x5' }
      - { series: 'up{job="jangbu",instance="jangbu-replica-a"}', values: '0x5' }
    alert_rule_test:
      - { alertname: JangbuNoLeader, eval_time: 5m, exp_alerts: [] }
      - { alertname: JangbuQuorumMarginZero, eval_time: 5m, exp_alerts: [] }
      - alertname: JangbuNodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, instance: jangbu-replica-a }
            exp_annotations:
              summary: "jangbu-replica-a of jangbu isn't responding"
              runbook_url: docs/operating/runbook/JangbuNodeDown.md
