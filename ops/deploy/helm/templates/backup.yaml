{{- if .Values.backup.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "jangbu.metadata" (list . "backup") | nindent 2 }}
spec:
  {{- include "jangbu.singleton" (list . "backup") | nindent 2 }}
  template:
    metadata:
      labels:
        {{- include "jangbu.labels" (list . "backup") | nindent 8 }}
      annotations: { kubectl.kubernetes.io/default-container: backup }
    spec:
      {{- include "jangbu.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      # `backup run` fails if there is no quorum at its start, as during the installation.
      initContainers:
        - name: wait-for-leader
          {{- include "jangbu.container" (list . .Values.backup) | nindent 10 }}
          command: [sh, -c, "until jangbu cluster health --timeout 3s | grep -E '^leader +node'; do sleep 2; done"]
          env:
            {{- include "jangbu.client.env" . | nindent 12 }}
          volumeMounts:
            {{- include "jangbu.client.mounts" . | nindent 12 }}
      containers:
        - name: backup
          {{- include "jangbu.container" (list . .Values.backup) | nindent 10 }}
          command: [jangbu, backup, run, {{ include "jangbu.backup.place" .Values.backup | quote }}, --follow]
          # The pod isn't ready until the location can be read, so that `helm --wait` fails for a backup that can't work.
          # The delay lets `backup run` fail first. The threshold never ends a long first backup.
          startupProbe:
            exec:
              command: [jangbu, backup, list, {{ include "jangbu.backup.place" .Values.backup | quote }}]
            initialDelaySeconds: 5
            periodSeconds: 5
            timeoutSeconds: 60
            failureThreshold: 1000000
          {{- include "jangbu.backup.envFrom" .Values.backup | indent 10 }}
          env:
            {{- include "jangbu.client.env" . | nindent 12 }}
            {{- include "jangbu.backup.env" .Values.backup | indent 12 }}
          volumeMounts:
            {{- include "jangbu.client.mounts" . | nindent 12 }}
            {{- include "jangbu.backup.mounts" .Values.backup | indent 12 }}
      volumes:
        {{- include "jangbu.client.volumes" (list . "backup") | nindent 8 }}
        {{- include "jangbu.backup.volumes" .Values.backup | indent 8 }}
{{- end }}
