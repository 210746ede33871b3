{{- if .Values.publisher.enabled }}
# The claim holds the publisher's cursor, so it survives `helm uninstall` as the ledger does.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- $keep := dict "helm.sh/resource-policy" "keep" }}
  {{- include "jangbu.metadata" (list . "publisher" "" (dict "ownAnnotations" $keep)) | nindent 2 }}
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
      {{- include "jangbu.podMetadata" (list . "publisher" dict) | nindent 6 }}
    spec:
      {{- include "jangbu.pod" . | nindent 6 }}
      {{- include "jangbu.placement" (list . "publisher") | indent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: publisher
          {{- include "jangbu.container" (list . .Values.publisher) | nindent 10 }}
          command: [jangbu-publish, {{ first .Values.publisher.args | quote }}, --metrics-listen, {{ include "jangbu.listen" (list . 7402) | quote }}]
          args: {{ rest .Values.publisher.args | toJson }}
          workingDir: /var/lib/jangbu
          {{- include "jangbu.env" (list . "publisher" (include "jangbu.client.env" .)) | indent 10 }}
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
          persistentVolumeClaim: { claimName: {{ include "jangbu.baseName" . }}-publisher }
        {{- with .Values.publisher.secret }}
        - name: sink
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
{{- end }}
