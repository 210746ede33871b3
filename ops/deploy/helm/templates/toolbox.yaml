# `jangbu` dials the names that nodes advertise, so it must run inside the Kubernetes cluster.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "jangbu.metadata" (list . "toolbox") | nindent 2 }}
spec:
  # A restore can take hours.
  progressDeadlineSeconds: 86400
  replicas: 1
  # The old pod stays until the new pod is ready, so that an operator still has `jangbu` after a bad upgrade.
  strategy:
    type: RollingUpdate
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels:
      {{- include "jangbu.selector" (list . "toolbox") | nindent 6 }}
  template:
    metadata:
      {{- include "jangbu.podMetadata" (list . "toolbox" dict) | nindent 6 }}
    spec:
      {{- include "jangbu.pod" . | nindent 6 }}
      {{- include "jangbu.placement" (list . "toolbox") | indent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: toolbox
          {{- include "jangbu.container" (list . .Values.toolbox) | nindent 10 }}
          command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
          workingDir: /tmp
          {{- include "jangbu.env" (list . "toolbox" (include "jangbu.client.env" .)) | indent 10 }}
          # The probe passes once the clients' Service answers and all voters serve. `kubectl exec` works before that.
          startupProbe:
            exec:
              command:
                - sh
                - -c
                - >-
                  jangbu cluster health --timeout 3s --endpoints {{ include "jangbu.baseName" . }}.{{ .Release.Namespace }}.svc:7400
                  | grep -E 'voters serving +{{ .Values.voters.count }} of {{ .Values.voters.count }}'
            periodSeconds: 2
            timeoutSeconds: 15
            failureThreshold: 1000000
          volumeMounts:
            {{- include "jangbu.client.mounts" . | nindent 12 }}
      volumes:
        {{- include "jangbu.client.volumes" (list . "admin") | nindent 8 }}
