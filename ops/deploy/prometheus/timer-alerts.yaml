# An alert on the backup's systemd timers. It needs the node exporter's systemd collector, in a job named `timers`.
groups:
  - name: jangbu-timers
    rules:
      - alert: JangbuTimerFailed
        # A service that a timer has started remains in the state `failed` until its next run.
        expr: node_systemd_unit_state{name=~"jangbu-backup-(full|test|prune)@.+", state="failed"} == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.name }} has failed on {{ $labels.instance }}"
          runbook_url: docs/operating/backup.md#a-timer-has-failed

      - alert: JangbuTimersUnmonitored
        expr: up{job="timers"} == 0 or node_scrape_collector_success{job="timers", collector="systemd"} == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the node exporter at {{ $labels.instance }} isn't reporting the state of the backup's timers"
          runbook_url: docs/operating/backup.md#a-timer-has-failed
