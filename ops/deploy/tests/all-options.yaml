# These values turn on every optional part of the chart.
image: { pullSecrets: [registry] }
enabled: true
global: { team: payments }
listenAddress: "::"
commonLabels: { cost-center: "42" }
commonAnnotations: { example.com/owner: payments }
voters:
  count: 5
  avoidLeadershipIn: [zone-c]
  storage: { className: fast }
  service: &service
    type: LoadBalancer
    annotations: { example.com/internal: "true" }
    loadBalancerSourceRanges: [10.0.0.0/8]
  <<: &pod
    podAnnotations: { example.com/scrape: "false" }
    podLabels: { tier: ledger }
    priorityClassName: payments
    nodeSelector: { pool: ledger }
    tolerations: [{ key: ledger, operator: Exists }]
    affinity:
      podAntiAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { noisy: "true" } } }
    topologySpreadConstraints: [{ topologyKey: rack, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }]
    extraEnv: [{ name: HTTPS_PROXY, value: "http://proxy:3128" }]
controller: *pod
toolbox: *pod
settings:
  limits: { drain_ms_max: 60000, overload_control: false }
  storage: { id_filter_bytes: 4294967296 }
clients:
  shop: { roles: [writer, freezer], ledgers: [700, 4000000000] }
readReplicas: { <<: *pod, enabled: true, service: *service }
backup:
  <<: *pod
  enabled: true
  s3: s3://bank/new
  s3Secret: s3
  keySecret: new-key
  serviceAccount: { annotations: { example.com/role: write-backups } }
  schedule: "30 3 * * *"
  timeZone: Asia/Seoul
  activeDeadlineSeconds: 7200
  retention: { keep: 3, keepDays: 30 }
restore:
  enabled: true
  existingClaim: old
  keySecret: old-key
  time: "2026-11-23T09:00:00Z"
  serviceAccount: { annotations: { example.com/role: read-backups } }
oidc:
  corp:
    issuer: https://login.example.com
    audience: books
    audienceClaim: /aud
    subjectClaim: https://example.com/login
    groupsClaim: /realm_access/roles
    lifetimeSecondsMax: 3600
    authorsMax: 2000000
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
  <<: *pod
  service: *service
  enabled: true
  tlsSecret: console
  signIn:
    provider: corp
    clientId: console
    redirectUrl: https://books.example.com/
    secret: console-client
    scopes: [teams]
    token: access
publisher: { <<: *pod, enabled: true, args: [postgres, "postgres://db/reports"], secret: sink, envSecret: password }
monitoring: { podMonitor: true, rules: true, dashboards: true, labels: { release: prometheus } }
networkPolicy:
  enabled: true
  clients: [{ namespaceSelector: { matchLabels: { pays: "true" } } }]
