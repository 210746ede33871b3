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
oidc:
  corp:
    issuer: https://login.example.com
    audience: books
    groupsClaim: teams
    lifetimeSecondsMax: 3600
    jwksUrl: https://login.example.com/keys
    caConfigMap: corp-ca
    rules:
      - { group: 'R&D "Seoul"', roles: [reader, freezer], ledgers: [700, 4000000000] }
      - { subject: anna, roles: [auditor], ledgers: all }
  pods:
    serviceAccounts: true
    issuer: https://kubernetes.example.com
    audience: books
    rules: [{ subject: "system:serviceaccount:shop:checkout", roles: [writer], ledgers: [700] }]
console:
  enabled: true
  tlsSecret: console
  names: 'time_zone = "Asia/Seoul"'
  signIn:
    provider: corp
    clientId: console
    redirectUrl: https://books.example.com/
    secret: console-client
    scopes: [teams]
    token: access
publisher: { enabled: true, args: [postgres, "postgres://db/reports"], secret: sink, envSecret: password }
monitoring: { podMonitor: true, rules: true, dashboards: true, labels: { release: prometheus } }
networkPolicy:
  enabled: true
  clients: [{ namespaceSelector: { matchLabels: { pays: "true" } } }]
