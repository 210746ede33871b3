# Opens the accounts of the service and the merchants, and pays the budgets in. It may be repeated. It is not an init
# container, because it needs a quorum, and new pods must start without one.
apiVersion: batch/v1
kind: Job
metadata:
  name: vouchers-setup
spec:
  # A Job can't be changed, so it is removed when it has ended. The next `kubectl apply` runs it again.
  ttlSecondsAfterFinished: 60
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: setup
          image: jangbu
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command: [jangbu-vouchers, setup, --terms=/etc/vouchers/terms.toml, --merchants=/etc/vouchers/merchants]
          envFrom:
            - configMapRef: {name: vouchers}
          volumeMounts:
            - {name: files, mountPath: /etc/vouchers, readOnly: true}
      volumes:
        - name: files
          secret: {secretName: vouchers}
