{{- if .Values.publisher.enabled }}
# The claim holds the publisher's cursor, so it survives `helm uninstall` as the ledger does.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "jangbu.metadata" (list . "publisher") | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
spec:
  {{- include "jangbu.claim" .Values.publisher.storage | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "jangbu.metadata" (list . "publisher") | nindent 2 }}
spec:
  {{- include "jangbu.singleton" (list . "publisher") | nindent 2 }}
  template:
    metadata:
      labels:
        {{- include "jangbu.labels" (list . "publisher") | nindent 8 }}
    spec:
      {{- include "jangbu.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: publisher
          {{- include "jangbu.container" (list . .Values.publisher) | nindent 10 }}
          command: [jangbu-publish, {{ first .Values.publisher.args | quote }}, --metrics-listen, "0.0.0.0:7402"]
          args: {{ rest .Values.publisher.args | toJson }}
          workingDir: /var/lib/jangbu
          env:
            {{- include "jangbu.client.env" . | nindent 12 }}
          {{- with .Values.publisher.envSecret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          ports:
            - { name: metrics, containerPort: 7402 }
          readinessProbe:
            httpGet: { path: /metrics, port: metrics }
          volumeMounts:
            {{- include "jangbu.client.mounts" . | nindent 12 }}
            - { name: state, mountPath: /var/lib/jangbu }
            {{- if .Values.publisher.secret }}
            - { name: sink, mountPath: /etc/publisher, readOnly: true }
            {{- end }}
      volumes:
        {{- include "jangbu.client.volumes" (list . "publisher") | nindent 8 }}
        - name: state
          persistentVolumeClaim: { claimName: {{ .Release.Name }}-publisher }
        {{- with .Values.publisher.secret }}
        - name: sink
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
{{- end }}
