# A Prometheus configuration for the cluster of docs/operating/deploy.md. Replace the host names with your own.
global:
  # The alert rules use windows as short as a minute, which must contain several samples.
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files:
  - alerts.yaml
  - timer-alerts.yaml

alerting:
  alertmanagers:
    - static_configs:
        - targets: [localhost:9093]

# The alert rules recognize a job by the beginning of its name: `jangbu` for a cluster, `publish` for a publisher,
# `fraud` for fraud detection, and `tlog` for a transparency log. Give each cluster a job of its own.
scrape_configs:
  - job_name: jangbu-payments
    static_configs:
      - targets:
          - node1.example.org:7402
          - node2.example.org:7402
          - node3.example.org:7402

  # The SQL copy. Remove this job if you don't run one.
  - job_name: publish-books
    static_configs:
      - targets: [services.example.org:7410]

  # The node exporter of each machine that runs a backup timer.
  - job_name: timers
    static_configs:
      - targets: [services.example.org:9100]
