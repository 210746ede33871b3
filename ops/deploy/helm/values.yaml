# The chart's settings, with production defaults. See docs/operating/kubernetes.md for the procedures.

image:
  # The image built in docs/operating/install.md. Push it to your registry, and set the repository here.
  repository: localhost/jangbu
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets that hold the registry credentials.
  pullSecrets: []

# The prefix of all object names, referred to below as RELEASE. The default is the release name.
# Never change it after installation. Claims and Secrets use it too, so a new, empty cluster would start.
fullnameOverride: ""

# The DNS domain of the Kubernetes cluster. Certificates are valid with and without it.
clusterDomain: cluster.local

# The address that all pods listen on. Use "::" if pods have IPv6 addresses; it accepts IPv4 connections too.
listenAddress: 0.0.0.0

# Labels for all of the chart's objects and pods. Changing them restarts every pod.
commonLabels: {}
# Annotations for all of the chart's objects except pods.
commonAnnotations: {}

# voters, readReplicas, controller, toolbox, backup, console and publisher each accept the following pod settings.
# These are added to the chart's own settings (docs/operating/kubernetes.md#platform-settings).
#
#   podAnnotations: {}
#   podLabels: {}
#   priorityClassName: ""
#   nodeSelector: {}
#   tolerations: []
#   affinity: {}
#   topologySpreadConstraints: []
#   extraEnv: []    # for example [{ name: HTTPS_PROXY, value: "http://proxy:3128" }]

voters:
  # 3 or 5. You can change this later, but lower it only while the first three voters are healthy.
  count: 3
  # The memory is sized for the default quotas (docs/operating/quotas.md). With less memory, lower the quotas.
  # Don't set a CPU limit, because a throttled leader misses heartbeats.
  resources:
    requests: { cpu: "2", memory: 18Gi }
    limits: { memory: 18Gi }
  storage:
    size: 100Gi
    # Choose disks with power-loss protection. If this is empty, the default StorageClass is used.
    className: ""
  # zones: voters are spread evenly over at least three zones, and no two share a machine.
  # machines: no two voters share a machine.
  # preferred: voters are spread where possible. Use this only for evaluation.
  spread: zones
  # The zones whose voters are the last choice for leader, such as a distant third site. A machine without a zone label
  # is a zone with the machine's name.
  avoidLeadershipIn: []
  # The RELEASE Service, which exposes only the client ports. Each voter's own Service is always a ClusterIP.
  service: { type: ClusterIP, annotations: {}, loadBalancerSourceRanges: [] }

# Settings for all nodes, as in node/jangbud.example.toml. The chart sets ids, addresses, directories and TLS itself.
settings:
  network: metro
  logging:
    format: json

certificates:
  # How long node and client certificates are valid, for example 90d. The controller renews them.
  # Payments stop if the controller is down for about this long.
  lifetime: 90d
  # Additional host names that clients use to reach the voters, such as a load balancer's name.
  extraHosts: []
  # A Secret with your own CAs, as written by `jangbu cert ca`: client-authority.crt and .key,
  # peer-authority.crt and .key, or both pairs. By default, the controller creates both CAs.
  # A .crt file can be a bundle of several CAs, which lets you replace one CA with another (docs/operating/kubernetes-tls.md).
  caSecret: ""
  # A Secret with tls.crt, tls.key and ca.crt, as written by cert-manager. The voters present this certificate to clients.
  # It must be valid for RELEASE.NAMESPACE.svc, and for each voter's name: RELEASE-1.NAMESPACE.svc and so on.
  tlsSecret: ""

# For each entry, the controller maintains a client certificate in the RELEASE-client-NAME Secret.
# `ledgers` is `all`, or a list of numbers. docs/security/roles.md describes the roles.
clients:
  admin: { roles: [admin, auditor, writer], ledgers: all }

# The OIDC providers whose tokens the nodes accept, by name (docs/operating/oidc.md). Changing this restarts the nodes.
oidc: {}
#  pods:
#    # Fetch the keys from this Kubernetes cluster's API server.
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
#    # The remaining values are optional. The next five are shown with their defaults.
#    # A claim is a name, or a JSON Pointer such as /realm_access/roles.
#    audienceClaim: aud
#    subjectClaim: sub
#    groupsClaim: groups
#    lifetimeSecondsMax: 86400
#    authorsMax: 100000
#    # The URL of the keys. By default, it is taken from the issuer's discovery document.
#    jwksUrl: https://login.example.com/keys
#    # A ConfigMap with the provider's certificate authority in ca.crt. By default, public CAs are trusted.
#    caConfigMap: corp-ca

controller:
  # How long the first upgraded voter must stay healthy before the second voter is upgraded.
  canarySeconds: 120
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 256Mi }

# A pod for running `jangbu` through `kubectl exec`, with the `clients.admin` certificate.
toolbox:
  resources:
    requests: { cpu: 10m, memory: 64Mi }

# Read replicas behind the RELEASE-read Service, scaled by a HorizontalPodAutoscaler.
readReplicas:
  enabled: false
  minReplicas: 1
  # At most 6, so that a voter can be replaced while replicas are also being replaced.
  maxReplicas: 3
  # The percentage of `resources.requests.cpu` above which a replica is added.
  targetCPUUtilization: 60
  # How long the load must stay low before a replica is removed.
  scaleDownStabilizationSeconds: 600
  # A replica stores all data, so it needs as much memory and disk space as a voter.
  resources:
    requests: { cpu: "2", memory: 18Gi }
    limits: { memory: 18Gi }
  # A replica's volume is deleted with its pod.
  storage:
    size: 100Gi
    className: ""
  # The RELEASE-read Service.
  service: { type: ClusterIP, annotations: {}, loadBalancerSourceRanges: [] }

# Continuous backup with `jangbu backup run --follow`, plus a CronJob for full backups. Set either `s3` or `existingClaim`.
backup:
  enabled: false
  # s3://BUCKET/PREFIX
  s3: ""
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, and optionally AWS_ENDPOINT. Its keys become
  # environment variables. It is also mounted at /etc/jangbu-s3, for a file in AWS_SHARED_CREDENTIALS_FILE.
  s3Secret: ""
  # A PersistentVolumeClaim, and the backup directory on that volume.
  existingClaim: ""
  directory: jangbu
  # A Secret with the encryption key in `backup.key`. It is required, unless `unencrypted` is true.
  keySecret: ""
  # Stores the backup without encryption, so anyone who can read the location can read every reference and memo.
  unencrypted: false
  # Annotations for the RELEASE-backup service account, to use cloud workload identity instead of `s3Secret`.
  serviceAccount: { annotations: {} }
  # The schedule of the RELEASE-full-backup CronJob. Set it to "" to disable the CronJob.
  schedule: "0 2 * * *"
  timeZone: Etc/UTC
  # A Job is stopped after this time, even if it was never scheduled, so that later Jobs can run.
  activeDeadlineSeconds: 43200
  # What a Job retains when it prunes after a successful backup. If both values are 0, nothing is ever deleted.
  retention:
    # The number of full backups. Each start of the continuous backup also takes a full backup.
    keep: 0
    # The point-in-time recovery window in days. If both values are set, the longer retention applies.
    keepDays: 0
  # The CronJob has the same resources and pod settings as the continuous backup.
  resources:
    requests: { cpu: 100m, memory: 256Mi }

# Bootstraps the cluster from a backup. The controller refuses this for a cluster that wasn't created by this restore.
restore:
  enabled: false
  # Set these five values to the ones that `backup` had.
  s3: ""
  s3Secret: ""
  existingClaim: ""
  directory: jangbu
  keySecret: ""
  # Annotations for the RELEASE-voter service account during the restore, to use cloud workload identity.
  serviceAccount: { annotations: {} }
  # The point in time to restore to, for example 2026-11-23T09:00:00Z. The default is the end of the backup.
  time: ""
  # The id of the first voter. It must be higher than every id that the old cluster used.
  nodeId: 1000

# For commands that require the nodes to be stopped: `jangbu recover` and `jangbu skip-entry`.
maintenance:
  # If this list isn't empty, ALL VOTERS STOP. Each listed voter's volume is then mounted in the pod RELEASE-maintenance-N.
  voters: []
  # Gives those pods the backup's key, credentials and claim, for `jangbu recover --backup`. The backup stops meanwhile.
  readBackup: false

# The web console. Users paste a token or sign in with OIDC.
console:
  enabled: false
  # A kubernetes.io/tls Secret with a certificate that browsers trust. If set, the RELEASE-console Service serves HTTPS.
  # Otherwise, the console is reachable only through `kubectl port-forward`.
  tlsSecret: ""
  # The RELEASE-console Service, which exists only if `tlsSecret` is set.
  service: { type: ClusterIP, annotations: {}, loadBalancerSourceRanges: [] }
  signIn:
    # The `oidc` entry that users sign in with. If this is empty, the console has no "Sign in" button.
    provider: ""
    # The console's client id and redirect URL, as registered with the provider.
    clientId: ""
    redirectUrl: ""
    # A Secret with the client secret in `client-secret`, if the provider has issued one.
    secret: ""
    # The scopes to request in addition to `openid` and `profile`.
    scopes: []
    # id: the nodes receive the ID token, so `clientId` must be the provider's `audience`.
    # access: the nodes receive an access token, which the console requests for the provider's `audience`.
    token: id
  resources:
    requests: { cpu: 50m, memory: 128Mi }

# Sends change events to another system (docs/guides/publish.md).
publisher:
  enabled: false
  # The arguments for `jangbu-publish`, starting with the sink. Its working directory is on a dedicated volume.
  # For example: [webhook, "https://erp.example/hook", --secret-file, /etc/publisher/secret, --cursor-file, cursor, --from, start]
  args: []
  # A Secret to mount at /etc/publisher. Put credentials here, because the publisher rereads them after a rotation.
  secret: ""
  # A Secret whose keys become environment variables, such as PGPASSWORD_FILE=/etc/publisher/password.
  envSecret: ""
  # A custom image, based on the Jangbu image, that contains the command run by the `exec` sink, such as kcat.
  image: ""
  storage:
    size: 1Gi
    className: ""
  resources:
    requests: { cpu: 100m, memory: 128Mi }

monitoring:
  # A PodMonitor and a PrometheusRule, which need the Prometheus Operator, and Prometheus 2.42 or later.
  podMonitor: false
  rules: false
  # A ConfigMap with the `grafana_dashboard` label, for the Grafana sidecar.
  dashboards: false
  # The labels that your Prometheus uses to select these objects.
  labels: {}

# Policies take effect only with a network plugin that enforces them.
networkPolicy:
  # Allows only this release's nodes to reach the controller's enrolment port. Any pod can still read the metrics.
  controller: true
  # Restricts incoming connections to all pods, including the controller.
  enabled: false
  # The peers that may reach the client ports and the console, as in a NetworkPolicy's `from`. By default, all peers may.
  clients: []
  # The namespace that may read metrics.
  monitoringNamespace: monitoring
