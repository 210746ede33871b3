# Tests when each alert fires and when it doesn't. Run: promtool test rules alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 30s
tests:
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

  - name: an election does not fire, half a minute without a leader does
    interval: 30s
    input_series:
      - { series: 'jangbu_raft_has_leader{job="jangbu",node="1"}', values: '1 0 1 0 0 0 0 1' }
      - { series: 'jangbu_raft_has_leader{job="jangbu",node="2"}', values: '1 0 1 0 0 0 0 1' }
      - { series: 'jangbu_raft_has_leader{job="jangbu",node="3"}', values: '1 0 1 0 0 0 0 1' }
      - { series: 'jangbu_ready{job="jangbu",node="1"}', values: '1x7' }
      - { series: 'jangbu_ready{job="jangbu",node="2"}', values: '1x7' }
      - { series: 'jangbu_ready{job="jangbu",node="3"}', values: '1x7' }
    alert_rule_test:
      - { alertname: JangbuNoLeader, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu }
            exp_annotations:
              summary: "jangbu has no leader confirmed by a quorum; all payments are failing"
              runbook_url: docs/operating/runbook/JangbuNoLeader.md
      - { alertname: JangbuNoLeader, eval_time: 3m30s, exp_alerts: [] }

  - name: nodes whose leader no quorum confirms don't serve
    interval: 30s
    input_series:
      - { series: 'jangbu_raft_has_leader{job="jangbu",node="1"}', values: '1x4' }
      - { series: 'jangbu_raft_has_leader{job="jangbu",node="2"}', values: '1x4' }
      - { series: 'jangbu_raft_has_leader{job="jangbu",node="3"}', values: '1x4' }
      - { series: 'jangbu_ready{job="jangbu",node="1"}', values: '0x4' }
      - { series: 'jangbu_ready{job="jangbu",node="2"}', values: '0x4' }
      - { series: 'jangbu_ready{job="jangbu",node="3"}', values: '0x4' }
    alert_rule_test:
      - alertname: JangbuNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu }
            exp_annotations:
              summary: "jangbu has no leader confirmed by a quorum; all payments are failing"
              runbook_url: docs/operating/runbook/JangbuNoLeader.md

  - name: payments that wait under a leader that is heard fire after half a minute
    interval: 30s
    input_series:
      - { series: 'jangbu_ready{job="jangbu",node="1"}', values: '1x5' }
      - { series: 'jangbu_ready{job="jangbu",node="2"}', values: '1x5' }
      - { series: 'jangbu_writes_available{job="jangbu",node="1"}', values: '1 0 1 0 0 0' }
      - { series: 'jangbu_writes_available{job="jangbu",node="2"}', values: '1 0 1 0 0 0' }
    alert_rule_test:
      - { alertname: JangbuPaymentsStalled, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuPaymentsStalled
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu }
            exp_annotations:
              summary: "jangbu has a leader, but writes are stalled: payments are failing, although balances can still be read"
              runbook_url: docs/operating/runbook/JangbuPaymentsStalled.md

  - name: a disk that hangs fires, one that pauses doesn't
    interval: 15s
    input_series:
      - { series: 'jangbu_log_unsynced_seconds{job="jangbu",node="1"}', values: '0 6 21 36 51' }
      - { series: 'jangbu_log_unsynced_seconds{job="jangbu",node="2"}', values: '0 6 0 6 0' }
    alert_rule_test:
      - alertname: JangbuDiskStalled
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, node: "1" }
            exp_annotations:
              summary: "the disk of node 1 of jangbu hasn't completed a sync for 51s"
              runbook_url: docs/operating/runbook/JangbuDiskStalled.md

  - name: a cluster whose nodes are all gone has no leader either
    interval: 30s
    input_series:
      - { series: 'up{job="jangbu", instance="a:7402"}', values: '0x4' }
      - { series: 'up{job="jangbu", instance="b:7402"}', values: '0x4' }
      - { series: 'up{job="jangbu", instance="c:7402"}', values: '0x4' }
    alert_rule_test:
      - alertname: JangbuNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu }
            exp_annotations:
              summary: "jangbu has no leader confirmed by a quorum; all payments are failing"
              runbook_url: docs/operating/runbook/JangbuNoLeader.md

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

  - name: a node that runs but does not serve fires with its id
    interval: 30s
    input_series:
      - { series: 'jangbu_ready{job="jangbu",node="1"}', values: '1x8' }
      - { series: 'jangbu_ready{job="jangbu",node="2"}', values: '1 0 0 0 0 0 0 1 1' }
    alert_rule_test:
      - { alertname: JangbuNodeNotReady, eval_time: 2m, exp_alerts: [] }
      - alertname: JangbuNodeNotReady
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "2" }
            exp_annotations:
              summary: "node 2 of jangbu is running but not ready"
              runbook_url: docs/operating/runbook/JangbuNodeNotReady.md
      - { alertname: JangbuNodeNotReady, eval_time: 4m, exp_alerts: [] }

  - name: a rolling restart of three nodes does not fire, ten leaders in a quarter of an hour do
    interval: 30s
    input_series:
      - { series: 'jangbu_raft_leader_changes_total{job="jangbu",node="1"}', values: '1x10 2x10 3x10 4x30' }
      - { series: 'jangbu_raft_leader_changes_total{job="jangbu-restless",node="1"}', values: '1+1x60' }
    alert_rule_test:
      - alertname: JangbuLeaderChanges
        eval_time: 17m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu-restless }
            exp_annotations:
              summary: "the leader of jangbu-restless has changed 30 times in 15 minutes"
              runbook_url: docs/operating/runbook/JangbuLeaderChanges.md

  - name: one restart does not fire, three in half an hour do
    interval: 30s
    input_series:
      - { series: 'process_start_time_seconds{job="jangbu",node="1"}', values: '100x10 400x50' }
      - { series: 'process_start_time_seconds{job="jangbu",node="2"}', values: '100x10 400x10 700x10 1000x30' }
    alert_rule_test:
      - { alertname: JangbuRestarts, eval_time: 10m, exp_alerts: [] }
      - alertname: JangbuRestarts
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "2" }
            exp_annotations:
              summary: "node 2 of jangbu is restarting repeatedly"
              runbook_url: docs/operating/runbook/JangbuRestarts.md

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

  - name: JangbuSnapshotRefused fires at the first one, and for an hour
    interval: 30s
    input_series:
      - { series: 'jangbu_snapshots_refused_total{job="jangbu",node="1"}', values: '0x200' }
      - { series: 'jangbu_snapshots_refused_total{job="jangbu",node="2"}', values: '0x3 1x200' }
    alert_rule_test:
      - { alertname: JangbuSnapshotRefused, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuSnapshotRefused
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, node: "2" }
            exp_annotations:
              summary: "node 2 of jangbu failed to open a snapshot that it received"
              runbook_url: docs/operating/runbook/JangbuSnapshotRefused.md
      - { alertname: JangbuSnapshotRefused, eval_time: 70m, exp_alerts: [] }

  - name: damage that lasts is critical, and a repair is a warning
    interval: 1m
    input_series:
      - { series: 'jangbu_state_damaged{job="jangbu",node="2"}', values: '1x20 0x10' }
      - { series: 'jangbu_state_repairs_recent{job="jangbu",node="2"}', values: '0x20 1x10' }
    alert_rule_test:
      - { alertname: JangbuStateDamaged, eval_time: 10m, exp_alerts: [] }
      - { alertname: JangbuDamageRepaired, eval_time: 10m, exp_alerts: [] }
      - alertname: JangbuStateDamaged
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, node: "2" }
            exp_annotations:
              summary: "the state of node 2 of jangbu is damaged and hasn't been repaired yet"
              runbook_url: docs/operating/runbook/JangbuStateDamaged.md
      - { alertname: JangbuStateDamaged, eval_time: 25m, exp_alerts: [] }
      - alertname: JangbuDamageRepaired
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "2" }
            exp_annotations:
              summary: "node 2 of jangbu has repaired damaged data; check its disk"
              runbook_url: docs/operating/runbook/JangbuDamageRepaired.md

  - name: internal errors fire at once, refused payments never
    interval: 30s
    input_series:
      - { series: 'jangbu_calls_total{job="jangbu",node="1",method="create_transfers",code="Internal"}', values: '0 0 1x20' }
      - { series: 'jangbu_calls_total{job="jangbu",node="2",method="create_transfers",code="Ok"}', values: '0+100x20' }
      - { series: 'jangbu_calls_total{job="jangbu",node="2",method="create_transfers",code="ResourceExhausted"}', values: '0+100x20' }
    alert_rule_test:
      - { alertname: JangbuInternalErrors, eval_time: 30s, exp_alerts: [] }
      - alertname: JangbuInternalErrors
        eval_time: 1m30s
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, node: "1" }
            exp_annotations:
              summary: "node 1 of jangbu is reporting internal errors in its storage or Raft core"
              runbook_url: docs/operating/runbook/JangbuInternalErrors.md
      - { alertname: JangbuInternalErrors, eval_time: 8m, exp_alerts: [] }

  - name: a wrong clock fires once it lasts
    interval: 30s
    input_series:
      - { series: 'jangbu_clock_skew_exceeded{job="jangbu",node="1"}', values: '0 1 0 1 1 1 0' }
      - { series: 'jangbu_clock_skew_exceeded{job="jangbu",node="2"}', values: '0x6' }
    alert_rule_test:
      - { alertname: JangbuClockSkewExceeded, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuClockSkewExceeded
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, node: "1" }
            exp_annotations:
              summary: "the clock of node 1 of jangbu is wrong, so the node can't be the leader"
              runbook_url: docs/operating/runbook/JangbuClockSkewExceeded.md
      - { alertname: JangbuClockSkewExceeded, eval_time: 3m, exp_alerts: [] }

  - name: a clock fires if two nodes see it drift; one alone sees latency
    interval: 30s
    input_series:
      - { series: 'jangbu_clock_offset_seconds{job="jangbu",node="1",peer="3"}', values: '0.4x40' }
      - { series: 'jangbu_clock_offset_seconds{job="jangbu",node="2",peer="3"}', values: '0.4x40' }
      - { series: 'jangbu_clock_offset_seconds{job="jangbu",node="1",peer="2"}', values: '-0.4x40' }
      - { series: 'jangbu_clock_offset_seconds{job="jangbu",node="3",peer="1"}', values: '0.01x40' }
    alert_rule_test:
      - { alertname: JangbuClockDrift, eval_time: 9m, exp_alerts: [] }
      - alertname: JangbuClockDrift
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, peer: "3" }
            exp_annotations:
              summary: "the clock of node 3 of jangbu is drifting"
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

  - name: a certificate fires when its renewal is overdue, and a short-lived one does not before
    interval: 5m
    input_series:
      - { series: 'jangbu_certificate_expiry_timestamp_seconds{job="jangbu",node="1",listener="peers"}', values: '691200x320' }
      - { series: 'jangbu_certificate_expiry_timestamp_seconds{job="jangbu",node="1",listener="clients"}', values: '100000x320' }
      - { series: 'jangbu_certificate_renewal_overdue{job="jangbu",node="1",listener="peers"}', values: '0x288 1x32' }
      - { series: 'jangbu_certificate_renewal_overdue{job="jangbu",node="1",listener="clients"}', values: '0x320' }
      - { series: 'jangbu_certificate_expiry_timestamp_seconds{job="jangbu-plain",node="1",listener="peers"}', values: '0x320' }
    alert_rule_test:
      - { alertname: JangbuCertificateExpires, eval_time: 23h, exp_alerts: [] }
      - alertname: JangbuCertificateExpires
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1", listener: peers }
            exp_annotations:
              summary: "the certificate for peers on node 1 of jangbu expires in 6d 22h 0m 0s"
              runbook_url: docs/operating/runbook/JangbuCertificateExpires.md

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
      - { alertname: JangbuOidcAuthorsFilling, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuOidcAuthorsFilling
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, provider: corp }
            exp_annotations:
              summary: "OIDC provider corp has used 90% of its author limit in jangbu"
              runbook_url: docs/operating/runbook/JangbuOidcAuthorsFilling.md
      - { alertname: JangbuOidcAuthorsFilling, eval_time: 5m, exp_alerts: [] }

  - name: a change that is in no backup for a day fires, an idle cluster does not
    interval: 5m
    input_series:
      # The backup reports all the time, and archives nothing.
      - { series: 'jangbu_backup_lag_seconds{job="jangbu",node="1"}', values: '0+300x360' }
      - { series: 'jangbu_backup_newest_timestamp_seconds{job="jangbu",node="1"}', values: '1+300x360' }
      - { series: 'jangbu_ready{job="jangbu",node="1"}', values: '1x360' }
      - { series: 'jangbu_backup_lag_seconds{job="jangbu-idle",node="1"}', values: '0x360' }
      - { series: 'jangbu_backup_newest_timestamp_seconds{job="jangbu-idle",node="1"}', values: '1x360' }
      - { series: 'jangbu_ready{job="jangbu-idle",node="1"}', values: '1x360' }
      # A node that is cut off has missed the last report.
      - { series: 'jangbu_backup_lag_seconds{job="jangbu-idle",node="2"}', values: '0+300x360' }
      - { series: 'jangbu_backup_newest_timestamp_seconds{job="jangbu-idle",node="2"}', values: '0x360' }
      - { series: 'jangbu_ready{job="jangbu-idle",node="2"}', values: '0x360' }
    alert_rule_test:
      - { alertname: JangbuBackupStale, eval_time: 26h55m, exp_alerts: [] }
      - alertname: JangbuBackupStale
        eval_time: 27h15m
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

  - name: a continuous backup that stops fires, one that changes its node and a nightly one do not
    interval: 1m
    input_series:
      - { series: 'jangbu_backups_following{job="jangbu",node="1"}', values: '1x4 0x20' }
      - { series: 'jangbu_backups_following{job="jangbu-moved",node="1"}', values: '1x4 0x20' }
      - { series: 'jangbu_backups_following{job="jangbu-moved",node="2"}', values: '0x5 1x19' }
      - { series: 'jangbu_backups_following{job="jangbu-nightly",node="1"}', values: '0x25' }
    alert_rule_test:
      - { alertname: JangbuBackupStopped, eval_time: 9m, exp_alerts: [] }
      - alertname: JangbuBackupStopped
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu }
            exp_annotations:
              summary: "the continuous backup of jangbu has stopped following the log"
              runbook_url: docs/operating/runbook/JangbuBackupStopped.md

  - name: lasting unknown outcomes fire, a few of a failover do not
    interval: 30s
    input_series:
      - { series: 'jangbu_calls_total{job="jangbu",node="1",method="submit",code="DeadlineExceeded"}', values: '0 3x40' }
      - { series: 'jangbu_calls_total{job="jangbu-slow",node="1",method="submit",code="DeadlineExceeded"}', values: '0+30x40' }
    alert_rule_test:
      - alertname: JangbuUnknownOutcomes
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu-slow }
            exp_annotations:
              summary: "1 calls per second to jangbu-slow have an unknown outcome"
              runbook_url: docs/operating/runbook/JangbuUnknownOutcomes.md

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
              summary: "node 1 of jangbu is busy 90% of the time"
              runbook_url: docs/operating/runbook/JangbuNearCapacity.md

  - name: rejected payments are critical, rejected imports a warning
    interval: 30s
    input_series:
      - { series: 'jangbu_shed_total{job="jangbu",node="1",class="start"}', values: '0+30x40' }
      - { series: 'jangbu_shed_total{job="jangbu",node="1",class="finish"}', values: '0x40' }
      - { series: 'jangbu_shed_total{job="jangbu-nightly",node="1",class="import"}', values: '0+30x40' }
    alert_rule_test:
      - { alertname: JangbuSheddingPayments, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuSheddingPayments
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu }
            exp_annotations:
              summary: "jangbu is rejecting 1 payments per second"
              runbook_url: docs/operating/runbook/JangbuSheddingPayments.md

  - name: lasting rejections of imports fire, payments have their own alert
    interval: 30s
    input_series:
      - { series: 'jangbu_shed_total{job="jangbu",node="1",class="start"}', values: '0+30x40' }
      - { series: 'jangbu_shed_total{job="jangbu-nightly",node="1",class="import"}', values: '0+30x40' }
    alert_rule_test:
      - { alertname: JangbuSheddingReadsOrImports, eval_time: 6m, exp_alerts: [] }
      - alertname: JangbuSheddingReadsOrImports
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu-nightly, class: import }
            exp_annotations:
              summary: "jangbu-nightly is rejecting 1 import requests per second"
              runbook_url: docs/operating/runbook/JangbuSheddingReadsOrImports.md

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
      - { alertname: JangbuPaymentsSlow, eval_time: 4m, exp_alerts: [] }
      - alertname: JangbuPaymentsSlow
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu }
            exp_annotations:
              summary: "p99 payment latency in jangbu is 811.5ms"
              runbook_url: docs/operating/runbook/JangbuPaymentsSlow.md

  - name: fast payments do not fire
    interval: 30s
    input_series:
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="create_transfers",le="0.0512"}', values: '0+10x40' }
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="create_transfers",le="0.8192"}', values: '0+10x40' }
      - { series: 'jangbu_call_duration_seconds_bucket{job="jangbu",node="1",method="create_transfers",le="+Inf"}', values: '0+10x40' }
    alert_rule_test:
      - { alertname: JangbuPaymentsSlow, eval_time: 8m, exp_alerts: [] }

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
      - alertname: JangbuDiskSlow
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1" }
            exp_annotations:
              summary: "p99 disk sync latency on node 1 of jangbu is 811.5ms"
              runbook_url: docs/operating/runbook/JangbuDiskSlow.md

  - name: a replica that catches up in time does not fire, one that stays behind does
    interval: 30s
    input_series:
      - { series: 'jangbu_raft_replication_lag_entries{job="jangbu",node="1",peer="2"}', values: '5000x5 0x20' }
      - { series: 'jangbu_raft_replication_lag_entries{job="jangbu",node="1",peer="3"}', values: '5000x25' }
    alert_rule_test:
      - alertname: JangbuReplicaBehind
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1", peer: "3" }
            exp_annotations:
              summary: "node 3 of jangbu is 5000 entries behind"
              runbook_url: docs/operating/runbook/JangbuReplicaBehind.md

  - name: a disk that is nearly full or will be by tomorrow fires, a steady one does not
    interval: 30s
    input_series:
      - { series: 'jangbu_disk_free_bytes{job="jangbu",node="1"}', values: '10x800' }
      - { series: 'jangbu_disk_size_bytes{job="jangbu",node="1"}', values: '100x800' }
      - { series: 'jangbu_disk_reserved_bytes{job="jangbu",node="1"}', values: '0x800' }
      - { series: 'jangbu_disk_free_bytes{job="jangbu",node="2"}', values: '80-0.04x800' }
      - { series: 'jangbu_disk_size_bytes{job="jangbu",node="2"}', values: '100x800' }
      - { series: 'jangbu_disk_reserved_bytes{job="jangbu",node="2"}', values: '0x800' }
      - { series: 'jangbu_disk_free_bytes{job="jangbu",node="3"}', values: '30x800' }
      - { series: 'jangbu_disk_size_bytes{job="jangbu",node="3"}', values: '100x800' }
      - { series: 'jangbu_disk_reserved_bytes{job="jangbu",node="3"}', values: '0x800' }
    alert_rule_test:
      - alertname: JangbuDiskFilling
        eval_time: 400m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1" }
            exp_annotations:
              summary: "the disk of node 1 of jangbu is filling up"
              runbook_url: docs/operating/runbook/JangbuDiskFilling.md
          - exp_labels: { severity: warning, job: jangbu, node: "2" }
            exp_annotations:
              summary: "the disk of node 2 of jangbu is filling up"
              runbook_url: docs/operating/runbook/JangbuDiskFilling.md

  - name: the last twentieth of a disk is critical
    interval: 30s
    input_series:
      - { series: 'jangbu_disk_free_bytes{job="jangbu",node="1"}', values: '10e9 4e9x10' }
      - { series: 'jangbu_disk_size_bytes{job="jangbu",node="1"}', values: '100e9x10' }
      - { series: 'jangbu_disk_reserved_bytes{job="jangbu",node="1"}', values: '0x10' }
    alert_rule_test:
      - { alertname: JangbuDiskAlmostFull, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuDiskAlmostFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, node: "1" }
            exp_annotations:
              summary: "node 1 of jangbu has 4% of its disk space left, and will stop when the disk is full"
              runbook_url: docs/operating/runbook/JangbuDiskAlmostFull.md

  - name: space that is reserved for open pending transfers does not count as free
    interval: 30s
    input_series:
      - { series: 'jangbu_disk_free_bytes{job="jangbu",node="1"}', values: '20e9x10' }
      - { series: 'jangbu_disk_size_bytes{job="jangbu",node="1"}', values: '100e9x10' }
      - { series: 'jangbu_disk_reserved_bytes{job="jangbu",node="1"}', values: '16e9x10' }
    alert_rule_test:
      - alertname: JangbuDiskAlmostFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, node: "1" }
            exp_annotations:
              summary: "node 1 of jangbu has 4% of its disk space left, and will stop when the disk is full"
              runbook_url: docs/operating/runbook/JangbuDiskAlmostFull.md

  - name: a small disk is critical before the least default margin is reached
    interval: 30s
    input_series:
      - { series: 'jangbu_disk_free_bytes{job="jangbu",node="1"}', values: '3e8x10' }
      - { series: 'jangbu_disk_size_bytes{job="jangbu",node="1"}', values: '1e9x10' }
      - { series: 'jangbu_disk_reserved_bytes{job="jangbu",node="1"}', values: '0x10' }
    alert_rule_test:
      - alertname: JangbuDiskAlmostFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, node: "1" }
            exp_annotations:
              summary: "node 1 of jangbu has 30% of its disk space left, and will stop when the disk is full"
              runbook_url: docs/operating/runbook/JangbuDiskAlmostFull.md

  - name: a node without space for another node's snapshot fires
    interval: 30s
    input_series:
      - { series: 'jangbu_snapshot_size_bytes{job="jangbu",node="1"}', values: '8589934592x60' }
      - { series: 'jangbu_disk_free_bytes{job="jangbu",node="1"}', values: '1e10x60' }
      - { series: 'jangbu_snapshot_size_bytes{job="jangbu",node="2"}', values: '0x60' }
      - { series: 'jangbu_disk_free_bytes{job="jangbu",node="2"}', values: '8589934592x60' }
    alert_rule_test:
      - { alertname: JangbuNoSpaceForSnapshot, eval_time: 10m, exp_alerts: [] }
      - alertname: JangbuNoSpaceForSnapshot
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "2" }
            exp_annotations:
              summary: "node 2 of jangbu has 8GiB free, which isn't enough to receive a snapshot"
              runbook_url: docs/operating/runbook/JangbuNoSpaceForSnapshot.md

  - name: a snapshot with more than half of the most files fires
    interval: 30s
    input_series:
      - { series: 'jangbu_snapshot_files{job="jangbu",node="1"}', values: '340000x40 360000x40' }
    alert_rule_test:
      - { alertname: JangbuSnapshotFilesHigh, eval_time: 20m, exp_alerts: [] }
      - alertname: JangbuSnapshotFilesHigh
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu }
            exp_annotations:
              summary: "a snapshot of jangbu has 360000 files; the limit is about 700000"
              runbook_url: docs/operating/runbook/JangbuSnapshotFilesHigh.md

  - name: a log that is not purged fires, one that soon will be does not
    interval: 30s
    input_series:
      - { series: 'jangbu_log_unpurged_bytes{job="jangbu",node="1"}', values: '8589934592x60' }
      - { series: 'jangbu_log_unpurged_bytes{job="jangbu",node="2"}', values: '2147483648x60' }
    alert_rule_test:
      - { alertname: JangbuLogNotPurged, eval_time: 10m, exp_alerts: [] }
      - alertname: JangbuLogNotPurged
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1" }
            exp_annotations:
              summary: "node 1 of jangbu is retaining 8GiB of log"
              runbook_url: docs/operating/runbook/JangbuLogNotPurged.md

  - name: a lack of file descriptors fires
    interval: 30s
    input_series:
      - { series: 'process_open_fds{job="jangbu",node="1"}', values: '900x20' }
      - { series: 'process_max_fds{job="jangbu",node="1"}', values: '1000x20' }
      - { series: 'process_open_fds{job="jangbu",node="2"}', values: '100x20' }
      - { series: 'process_max_fds{job="jangbu",node="2"}', values: '1000x20' }
    alert_rule_test:
      - alertname: JangbuFileDescriptorsHigh
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1" }
            exp_annotations:
              summary: "node 1 of jangbu is using 90% of its file descriptor limit"
              runbook_url: docs/operating/runbook/JangbuFileDescriptorsHigh.md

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

  - name: a quota fires before it refuses anything, and again when it does
    interval: 30s
    input_series:
      - { series: 'jangbu_quota_usage_ratio{job="jangbu",node="1",resource="accounts",scope="ledger"}', values: '0.72 0.72 0.9 0.9 1x20' }
      - { series: 'jangbu_quota_usage_ratio{job="jangbu",node="1",resource="accounts",scope="cluster"}', values: '0.7x24' }
      - { series: 'jangbu_limit_refusals_total{job="jangbu",node="1",reason="QUOTA_EXCEEDED"}', values: '0 0 0 0 0 7x20' }
      - { series: 'jangbu_limit_refusals_total{job="jangbu",node="1",reason="LOW_DISK_SPACE"}', values: '0x24' }
    alert_rule_test:
      - { alertname: JangbuQuotaFilling, eval_time: 30s, exp_alerts: [] }
      - alertname: JangbuQuotaFilling
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, resource: accounts, scope: ledger }
            exp_annotations:
              summary: "jangbu has used 90% of a ledger quota for accounts"
              runbook_url: docs/operating/runbook/JangbuQuotaFilling.md
      - { alertname: JangbuLimitReached, eval_time: 2m, exp_alerts: [] }
      - alertname: JangbuLimitReached
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: jangbu, reason: QUOTA_EXCEEDED }
            exp_annotations:
              summary: "jangbu is refusing new accounts or transfers: QUOTA_EXCEEDED"
              runbook_url: docs/operating/runbook/JangbuLimitReached.md
      - { alertname: JangbuLimitReached, eval_time: 10m, exp_alerts: [] }

  - name: id filters above 80 % of their limit fire
    interval: 1m
    input_series:
      - { series: 'jangbu_id_filter_memory_bytes{job="jangbu",node="1"}', values: '900x20' }
      - { series: 'jangbu_id_filter_memory_bytes{job="jangbu",node="2"}', values: '700x20' }
      - { series: 'jangbu_id_filter_memory_bytes{job="jangbu",node="3"}', values: '0x20' }
      - { series: 'jangbu_id_filter_memory_limit_bytes{job="jangbu",node="1"}', values: '1000x20' }
      - { series: 'jangbu_id_filter_memory_limit_bytes{job="jangbu",node="2"}', values: '1000x20' }
      - { series: 'jangbu_id_filter_memory_limit_bytes{job="jangbu",node="3"}', values: '0x20' }
    alert_rule_test:
      - { alertname: JangbuIdFiltersFilling, eval_time: 10m, exp_alerts: [] }
      - alertname: JangbuIdFiltersFilling
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1" }
            exp_annotations:
              summary: "the id filters on node 1 of jangbu are near or above their memory limit"
              runbook_url: docs/operating/runbook/JangbuIdFiltersFilling.md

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
      - { alertname: JangbuIdFiltersFilling, eval_time: 10m, exp_alerts: [] }
      - alertname: JangbuIdFiltersFilling
        eval_time: 18m
        exp_alerts:
          - exp_labels: { severity: warning, job: jangbu, node: "1" }
            exp_annotations:
              summary: "the id filters on node 1 of jangbu are near or above their memory limit"
              runbook_url: docs/operating/runbook/JangbuIdFiltersFilling.md
          - exp_labels: { severity: warning, job: jangbu, node: "2" }
            exp_annotations:
              summary: "the id filters on node 2 of jangbu are near or above their memory limit"
              runbook_url: docs/operating/runbook/JangbuIdFiltersFilling.md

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
          - exp_labels: { severity: critical, job: jangbu, node: "1" }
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
              summary: "fraud detection on stuck is down or behind"
              runbook_url: docs/operating/runbook/JangbuFraudBehind.md
          - exp_labels: { severity: warning, job: fraud, instance: exited }
            exp_annotations:
              summary: "fraud detection on exited is down or behind"
              runbook_url: docs/operating/runbook/JangbuFraudBehind.md

  - name: a freeze that stays overdue fires once for all instances
    interval: 1m
    input_series:
      - { series: 'jangbu_fraud_overdue_freezes{job="fraud",instance="a"}', values: '0 1 1 1 0' }
      - { series: 'jangbu_fraud_overdue_freezes{job="fraud",instance="b"}', values: '0 1 1 1 0' }
    alert_rule_test:
      - { alertname: JangbuFraudFreezeOverdue, eval_time: 1m, exp_alerts: [] }
      - alertname: JangbuFraudFreezeOverdue
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: fraud }
            exp_annotations:
              summary: "an automatic freeze by fraud has expired but hasn't been lifted"
              runbook_url: docs/operating/runbook/JangbuFraudFreezeOverdue.md
      - { alertname: JangbuFraudFreezeOverdue, eval_time: 4m, exp_alerts: [] }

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
      - { alertname: JangbuControllerDown, eval_time: 4m, exp_alerts: [] }
      - alertname: JangbuControllerDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: controller-jangbu }
            exp_annotations:
              summary: "controller-jangbu isn't responding; certificate renewals and repairs have stopped"
              runbook_url: docs/operating/runbook/JangbuControllerDown.md
      - alertname: JangbuControllerDown
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: warning, job: controller-jangbu }
            exp_annotations:
              summary: "controller-jangbu isn't responding; certificate renewals and repairs have stopped"
              runbook_url: docs/operating/runbook/JangbuControllerDown.md
      - { alertname: JangbuControllerDown, eval_time: 9m, exp_alerts: [] }

  - name: an upgrade fires after an hour, until it has finished
    interval: 1m
    input_series:
      - { series: 'jangbu_controller_voters_outdated{job="controller-jangbu"}', values: '3 2x61 0' }
    alert_rule_test:
      - { alertname: JangbuUpgradeStalled, eval_time: 59m, exp_alerts: [] }
      - alertname: JangbuUpgradeStalled
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, job: controller-jangbu }
            exp_annotations:
              summary: "controller-jangbu hasn't finished upgrading the voters after an hour"
              runbook_url: docs/operating/runbook/JangbuUpgradeStalled.md
      - { alertname: JangbuUpgradeStalled, eval_time: 63m, exp_alerts: [] }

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

  - name: the clock and the disk of a read replica page nobody
    interval: 1m
    input_series:
      - { series: 'jangbu_raft_is_read_replica{job="jangbu",node="4"}', values: '1x20' }
      - { series: 'jangbu_clock_skew_exceeded{job="jangbu",node="4"}', values: '1x20' }
      - { series: 'jangbu_log_unsynced_seconds{job="jangbu",node="4"}', values: '60x20' }
    alert_rule_test:
      - { alertname: JangbuClockSkewExceeded, eval_time: 20m, exp_alerts: [] }
      - { alertname: JangbuDiskStalled, eval_time: 20m, exp_alerts: [] }
