# Three nodes of one cluster, in three zones.
#
#   jangbu cert authority --cluster jangbu
#   for n in 1 2 3; do jangbu cert node $n --host jangbu-$n.jangbu-peers --host jangbu --host localhost; done
#   jangbu cert client operator --roles operator --ledgers all
#   kubectl create secret generic jangbu-certificates --from-file=certs/client-authority.crt --from-file=certs/peer-authority.crt \
#     $(ls certs/node-* | sed 's/^/--from-file=/')                         not the authorities' keys
#   kubectl apply -f jangbu.yaml
#   kubectl port-forward pod/jangbu-1 7400 & JANGBU_CA=certs/client-authority.crt JANGBU_CERT=certs/client-operator.crt \
#     JANGBU_KEY=certs/client-operator.key jangbu cluster init --endpoints localhost:7400 \
#     jangbu-1.jangbu-peers:7401,jangbu-2.jangbu-peers:7401,jangbu-3.jangbu-peers:7401
#
# A pod's number is its node's (Kubernetes 1.31 or later numbers them from 1). A node whose volume is lost is refused
# when it comes back, because it has lost its votes: remove it, and add a pod with the next number (replicas: 4): docs/operating/runbook/JangbuNodeDown.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: jangbu
  labels: { app.kubernetes.io/name: jangbu }
data:
  node.toml: |
    data_dir = "/var/lib/jangbu/data"
    network = "metro"
    [listen]
    client = "0.0.0.0:7400"
    peer = "0.0.0.0:7401"
    http = "0.0.0.0:7402"
    [tls]
    mode = "on"
    cluster = "jangbu"
    [logging]
    format = "json"
---
# Each pod by its name, also before it is ready: peers must find each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: jangbu-peers
  labels: { app.kubernetes.io/name: jangbu }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: jangbu }
  ports:
    - { name: client, port: 7400, targetPort: client, appProtocol: grpc }
    - { name: peer, port: 7401, targetPort: peer, appProtocol: grpc }
    - { name: http, port: 7402, targetPort: http }
---
# For clients: those that are ready.
apiVersion: v1
kind: Service
metadata:
  name: jangbu
  labels: { app.kubernetes.io/name: jangbu }
spec:
  selector: { app.kubernetes.io/name: jangbu }
  ports:
    - { name: client, port: 7400, targetPort: client, appProtocol: grpc }
---
# The peer port is for nodes, and the monitoring port, which authenticates no caller, for Prometheus: adjust its namespace. The
# kubelet's probes are always allowed. Needs a network plugin that enforces policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: jangbu
  labels: { app.kubernetes.io/name: jangbu }
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: jangbu }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: client }]
    - ports: [{ port: peer }]
      from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: jangbu }
    - ports: [{ port: http }]
      from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: monitoring }
---
# Machines are drained one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: jangbu
  labels: { app.kubernetes.io/name: jangbu }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: jangbu }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: jangbu
  labels: { app.kubernetes.io/name: jangbu }
spec:
  serviceName: jangbu-peers
  replicas: 3
  # The first node is number 1.
  ordinals: { start: 1 }
  # All at once: after a power failure no node can become ready alone, so none must wait for another.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # A deleted StatefulSet leaves the data in place.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  selector:
    matchLabels: { app.kubernetes.io/name: jangbu }
  template:
    metadata:
      labels: { app.kubernetes.io/name: jangbu }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7402"
    spec:
      # More than limits.drain_ms_max (10 s) and the leadership transfer.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      # One node per zone, so that the cluster survives the loss of a zone; never two on one machine.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app.kubernetes.io/name: jangbu }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: jangbu }
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: jangbud
          image: jangbu:0.1.0
          args: [--config, /etc/jangbu/node.toml]
          # What differs from node to node.
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: JANGBU__NODE_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: JANGBU__ADVERTISE__CLIENT, value: "$(POD_NAME).jangbu-peers:7400" }
            - { name: JANGBU__ADVERTISE__PEER, value: "$(POD_NAME).jangbu-peers:7401" }
            - { name: JANGBU__TLS__CLIENT__AUTHORITY, value: /etc/jangbu-tls/client-authority.crt }
            - { name: JANGBU__TLS__CLIENT__CERTIFICATE, value: /etc/jangbu-tls/node-$(JANGBU__NODE_ID)-client-port.crt }
            - { name: JANGBU__TLS__CLIENT__KEY, value: /etc/jangbu-tls/node-$(JANGBU__NODE_ID)-client-port.key }
            - { name: JANGBU__TLS__PEER__AUTHORITY, value: /etc/jangbu-tls/peer-authority.crt }
            - { name: JANGBU__TLS__PEER__CERTIFICATE, value: /etc/jangbu-tls/node-$(JANGBU__NODE_ID)-peer.crt }
            - { name: JANGBU__TLS__PEER__KEY, value: /etc/jangbu-tls/node-$(JANGBU__NODE_ID)-peer.key }
          ports:
            - { name: client, containerPort: 7400 }
            - { name: peer, containerPort: 7401 }
            - { name: http, containerPort: 7402 }
          # Answers while the node loads its state, however long that takes, so no start-up probe is needed.
          # Doesn't depend on other nodes: restarting pods because there is no quorum would prevent one.
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # A read confirmed by a quorum; it answers within a second.
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 2
          resources:
            # Enough for the default quotas: 10 million accounts with full text, and as many pending transfers
            # (docs/operating/quotas.md). With less memory, lower them. No CPU limit: a throttled leader misses heartbeats.
            requests: { cpu: "2", memory: 18Gi }
            limits: { memory: 18Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/jangbu }
            - { name: config, mountPath: /etc/jangbu, readOnly: true }
            - { name: certificates, mountPath: /etc/jangbu-tls, readOnly: true }
      volumes:
        - name: config
          configMap: { name: jangbu }
        # Each pod has the keys of all three nodes. A secret for each node is stricter.
        - name: certificates
          secret: { secretName: jangbu-certificates, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOncePod]
        # A class of disks with power-loss protection whose syncs take milliseconds.
        resources:
          requests: { storage: 100Gi }
