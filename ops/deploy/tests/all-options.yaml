# These values turn on every optional part of the chart.
image: { pullSecrets: [registry] }
voters:
  count: 5
  storage: { className: fast }
  nodeSelector: { pool: ledger }
  tolerations: [{ key: ledger, operator: Exists }]
settings:
  limits: { drain_ms_max: 60000, overload_control: false }
  storage: { filter_bytes: 4294967296 }
clients:
  shop: { roles: [writer, freezer], ledgers: [700, 4000000000] }
replicas: { enabled: true }
backup: { enabled: true, s3: s3://bank/new, s3Secret: s3, keySecret: new-key }
restore: { enabled: true, existingClaim: old, keySecret: old-key, time: "2026-11-23T09:00:00Z" }
console: { enabled: true, tlsSecret: console, names: 'time_zone = "Asia/Seoul"' }
publisher: { enabled: true, args: [postgres, "postgres://db/reports"], secret: sink, envSecret: password }
monitoring: { podMonitor: true, rules: true, dashboards: true, labels: { release: prometheus } }
networkPolicy:
  enabled: true
  clients: [{ namespaceSelector: { matchLabels: { pays: "true" } } }]
