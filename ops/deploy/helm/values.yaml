# The chart's settings, with defaults for production. docs/operating/kubernetes.md has the procedures.

image:
  # The image that docs/operating/install.md builds. Push it to your registry, and name it here.
  repository: localhost/jangbu
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets with the registry's credentials.
  pullSecrets: []

# The name with which all objects begin, here called RELEASE. The default is the release's name.
# Never change it later: the claims and the Secrets have it too, so a new and empty cluster would start.
fullnameOverride: ""

# The DNS domain of the Kubernetes cluster. Certificates are valid with and without it.
clusterDomain: cluster.local

# The address at which all pods listen. Choose "::" if pods have IPv6 addresses. It accepts IPv4 connections too.
listenAddress: 0.0.0.0

# Labels for all objects and pods of the chart. A change restarts every pod.
commonLabels: {}
# Annotations for all objects of the chart, but not for pods.
commonAnnotations: {}

# Each of voters, readReplicas, controller, toolbox, backup, console and publisher also takes these pod settings.
# They add to what the chart sets (docs/operating/kubernetes.md#platform-settings).
#
#   podAnnotations: {}
#   podLabels: {}
#   priorityClassName: ""
#   nodeSelector: {}
#   tolerations: []
#   affinity: {}
#   topologySpreadConstraints: []
#   extraEnv: []    # as [{ name: HTTPS_PROXY, value: "http://proxy:3128" }]

voters:
  # 3 or 5. It can be changed later. Lower it only while the first three voters are healthy.
  count: 3
  # The memory fits the default quotas (docs/operating/quotas.md). With less memory, lower them.
  # Set no CPU limit: a throttled leader misses heartbeats.
  resources:
    requests: { cpu: "2", memory: 18Gi }
    limits: { memory: 18Gi }
  storage:
    size: 100Gi
    # Choose disks with power-loss protection. The default is the default StorageClass.
    className: ""
  # zones: voters are spread evenly over at least three zones, and no two share a machine.
  # machines: no two voters share a machine.
  # preferred: voters are spread where that is possible. This is for trials.
  spread: zones
  # The Service RELEASE, which has only the ports for clients. Each voter's own Service is always a ClusterIP.
  service: { type: ClusterIP, annotations: {}, loadBalancerSourceRanges: [] }

# Settings of all nodes, as in node/jangbud.example.toml. The chart sets ids, addresses, directories and TLS itself.
settings:
  network: metro
  logging:
    format: json

certificates:
  # How long the certificates of nodes and clients are valid, as 90d. The controller renews them.
  # Payments stop if the controller is down for about this long.
  lifetime: 90d
  # Further names by which clients reach the voters, such as that of a load balancer.
  extraHosts: []
  # A Secret with your own CAs, as `jangbu cert ca` writes them: client-authority.crt and .key,
  # peer-authority.crt and .key, or both pairs. By default, the controller creates both CAs.
  # A .crt file may be a bundle of several CAs, and so replace one CA by another (docs/operating/kubernetes-tls.md).
  caSecret: ""
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager writes it, whose certificate the voters show to clients.
  # The certificate must name RELEASE.NAMESPACE.svc, and RELEASE-1.NAMESPACE.svc and so on for each voter.
  tlsSecret: ""

# For each entry, the controller keeps a client certificate in the Secret RELEASE-client-NAME.
# `ledgers` is `all`, or a list of numbers. docs/security/roles.md describes the roles.
clients:
  admin: { roles: [admin, auditor, writer], ledgers: all }

# The OIDC providers whose tokens the nodes accept, by name (docs/operating/oidc.md). A change restarts the nodes.
oidc: {}
#  pods:
#    # The keys come from the API server of this Kubernetes.
#    serviceAccounts: true
#    # `kubectl get --raw /.well-known/openid-configuration` shows the issuer.
#    issuer: https://kubernetes.default.svc.cluster.local
#    audience: jangbu-payments
#    rules:
#      - { subject: "system:serviceaccount:shop:checkout", roles: [writer], ledgers: [700] }
#  corp:
#    issuer: https://login.example.com
#    audience: jangbu-payments
#    rules:
#      - { group: support, roles: [reader], ledgers: all }
#    # The remaining values are optional. These four have their defaults.
#    # A claim is a name, or a JSON Pointer such as /realm_access/roles.
#    audienceClaim: aud
#    subjectClaim: sub
#    groupsClaim: groups
#    lifetimeSecondsMax: 86400
#    authorsMax: 100000
#    # The URL of the keys. By default, the issuer's discovery document names it.
#    jwksUrl: https://login.example.com/keys
#    # A ConfigMap with the provider's certificate authority in ca.crt. By default, public CAs are trusted.
#    caConfigMap: corp-ca

controller:
  # How long the first voter of an upgrade must be healthy before a second voter is upgraded.
  canarySeconds: 120
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 256Mi }

# A pod in which `kubectl exec` runs `jangbu`, with the certificate of `clients.admin`.
toolbox:
  resources:
    requests: { cpu: 10m, memory: 64Mi }

# Read replicas behind the Service RELEASE-read, under a HorizontalPodAutoscaler.
readReplicas:
  enabled: false
  minReplicas: 1
  # At most 6, so that a voter can be replaced while replicas are replaced too.
  maxReplicas: 3
  # The percentage of `resources.requests.cpu` above which a replica is added.
  targetCPUUtilization: 60
  # How long the load must stay low before a replica is removed.
  scaleDownStabilizationSeconds: 600
  # A replica has all data, so it needs as much memory and disk space as a voter.
  resources:
    requests: { cpu: "2", memory: 18Gi }
    limits: { memory: 18Gi }
  # A replica's volume is deleted with its pod.
  storage:
    size: 100Gi
    className: ""
  # The Service RELEASE-read.
  service: { type: ClusterIP, annotations: {}, loadBalancerSourceRanges: [] }

# Continuous backup by `jangbu backup run --follow`, and a CronJob for full backups. Set either `s3` or `existingClaim`.
backup:
  enabled: false
  # s3://BUCKET/PREFIX
  s3: ""
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, and perhaps AWS_ENDPOINT.
  s3Secret: ""
  # A PersistentVolumeClaim, and the backup's directory on it.
  existingClaim: ""
  directory: jangbu
  # A Secret with the encryption key in `backup.key`. Without it, the backup isn't encrypted.
  keySecret: ""
  # The annotations of the service account RELEASE-backup, for a cloud's workload identity instead of `s3Secret`.
  serviceAccount: { annotations: {} }
  # When the CronJob RELEASE-full-backup takes a full backup. With "", there is no CronJob.
  schedule: "0 2 * * *"
  timeZone: Etc/UTC
  # After this time a Job is stopped, even if it never got a machine, so that later Jobs can run.
  activeDeadlineSeconds: 43200
  # What a Job keeps when it prunes after a successful backup. While both values are 0, nothing is ever deleted.
  retention:
    # The number of full backups. Each start of the continuous backup also takes a full backup.
    keep: 0
    # The number of past days of which any moment can be restored. With both values, the longer retention applies.
    keepDays: 0
  # The CronJob has the same resources and pod settings as the continuous backup.
  resources:
    requests: { cpu: 100m, memory: 256Mi }

# Bootstraps the cluster from a backup instead of empty. The controller refuses it for a cluster that began otherwise.
restore:
  enabled: false
  # These five values are those that `backup` had.
  s3: ""
  s3Secret: ""
  existingClaim: ""
  directory: jangbu
  keySecret: ""
  # The annotations that the service account RELEASE-voter has during the restore, for a cloud's workload identity.
  serviceAccount: { annotations: {} }
  # The moment to restore, as 2026-11-23T09:00:00Z. The default is the end of the backup.
  time: ""
  # The id of the first voter. It must be above every id that the old cluster has used.
  nodeId: 1000

# For the commands that need stopped nodes: `jangbu recover` and `jangbu skip-entry`.
maintenance:
  # If this list isn't empty, ALL VOTERS STOP. Each listed voter's volume is then in the pod RELEASE-maintenance-N.
  voters: []

# The web console. Each person pastes a token, or signs in by OIDC.
console:
  enabled: false
  # A Secret of the type kubernetes.io/tls that browsers trust. With it, the Service RELEASE-console serves HTTPS.
  # Without it, only `kubectl port-forward` reaches the console.
  tlsSecret: ""
  # The Service RELEASE-console, which exists only with `tlsSecret`.
  service: { type: ClusterIP, annotations: {}, loadBalancerSourceRanges: [] }
  # The contents of the names file (docs/operating/console.md#names).
  names: ""
  signIn:
    # The entry of `oidc` at which people sign in. Without it, the console has no button "Sign in".
    provider: ""
    # The console's client id, and its address for browsers, as they are registered at the provider.
    clientId: ""
    redirectUrl: ""
    # A Secret with the client secret in `client-secret`, if the provider has issued one.
    secret: ""
    # The scopes to request besides `openid` and `profile`.
    scopes: []
    # id: the nodes get the ID token, so `clientId` must be the provider's `audience`.
    # access: the nodes get an access token, which the console requests for the provider's `audience`.
    token: id
  resources:
    requests: { cpu: 50m, memory: 128Mi }

# Sends change events to another system (docs/guides/publish.md).
publisher:
  enabled: false
  # The arguments of `jangbu-publish`, beginning with the sink. Its working directory is on a volume of its own.
  # For example: [webhook, "https://erp.example/hook", --secret-file, /etc/publisher/secret, --cursor-file, cursor, --from, start]
  args: []
  # A Secret whose files appear in /etc/publisher.
  secret: ""
  # A Secret whose keys become environment variables, such as PGPASSWORD.
  envSecret: ""
  # Another image, built from Jangbu's, with the command that the sink `exec` runs, such as kcat.
  image: ""
  storage:
    size: 1Gi
    className: ""
  resources:
    requests: { cpu: 100m, memory: 128Mi }

monitoring:
  # A PodMonitor and a PrometheusRule, which need the Prometheus Operator.
  podMonitor: false
  rules: false
  # A ConfigMap with the label `grafana_dashboard`, for Grafana's sidecar.
  dashboards: false
  # The labels by which your Prometheus selects these objects.
  labels: {}

# Policies have an effect only with a network plugin that enforces them.
networkPolicy:
  # Lets only the release's nodes reach the controller's enrolment port. Every pod can still read the metrics.
  controller: true
  # Restricts the connections to all pods, including the controller.
  enabled: false
  # The peers that may reach the client ports and the console, as in a NetworkPolicy's `from`. The default is everyone.
  clients: []
  # The namespace that may read metrics.
  monitoringNamespace: monitoring
