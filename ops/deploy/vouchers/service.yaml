apiVersion: apps/v1
kind: Deployment
metadata:
  name: vouchers
spec:
  # The autoscaler sets the number of pods.
  selector:
    matchLabels: {app.kubernetes.io/component: vouchers}
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  template:
    metadata:
      labels: {app.kubernetes.io/component: vouchers}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      # This period covers the shutdown delay, and ten seconds for the requests in progress.
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/component: vouchers}
      containers:
        - name: vouchers
          image: jangbu
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command:
            - jangbu-vouchers
            - serve
            - --terms=/etc/vouchers/terms.toml
            - --notice-file=/etc/vouchers/notice.toml
            - --gateway-token-file=/etc/vouchers/gateway.token
            - --host=$(PUBLIC_HOST)
            - --bank=bank:7500
            - --listen=0.0.0.0:7600
            - --metrics-listen=0.0.0.0:7602
            - --connection-age-max=15s
            - --shutdown-delay=15s
          ports:
            - {name: http, containerPort: 7600}
            - {name: metrics, containerPort: 7602}
          # The probes are patient: removing or restarting an overloaded pod would overload the others.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 6
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 500m, memory: 128Mi}
            limits: {memory: 512Mi}
          envFrom:
            - configMapRef: {name: vouchers}
          volumeMounts:
            - {name: files, mountPath: /etc/vouchers, readOnly: true}
      volumes:
        - name: files
          secret: {secretName: vouchers}
---
apiVersion: v1
kind: Service
metadata:
  name: vouchers
spec:
  selector: {app.kubernetes.io/component: vouchers}
  ports:
    - {name: http, port: 7600}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: vouchers
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: vouchers}
