# The simulated bank. It authenticates no caller, and forgets its books when it restarts.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: bank
spec:
  selector:
    matchLabels: {app.kubernetes.io/component: bank}
  template:
    metadata:
      labels: {app.kubernetes.io/component: bank}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: bank
          image: jangbu
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command: [jangbu-vouchers, bank, --listen=0.0.0.0:7500]
          readinessProbe:
            httpGet: {path: /livez, port: 7500}
---
apiVersion: v1
kind: Service
metadata:
  name: bank
spec:
  selector: {app.kubernetes.io/component: bank}
  ports:
    - {name: http, port: 7500}
