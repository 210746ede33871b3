{{/* Returns controller.toml, which ops/controller/src/config.rs describes. */}}
{{- define "jangbu.controller.config" -}}
name = {{ quote (include "jangbu.baseName" .) }}
namespace = {{ quote .Release.Namespace }}
cluster_domain = {{ quote .Values.clusterDomain }}
certificate_lifetime = {{ quote .Values.certificates.lifetime }}
canary_seconds = {{ dig "canarySeconds" 120 .Values.controller | int }}
checksum = {{ include "jangbu.voters.checksum" . | quote }}
extra_hosts = {{ toJson .Values.certificates.extraHosts }}
{{- with .Values.certificates.caSecret }}
ca_secret = {{ quote . }}
{{- end }}
{{- with .Values.certificates.tlsSecret }}
tls_secret = {{ quote . }}
{{- end }}
{{- if .Values.restore.enabled }}
restore_node_id = {{ int64 .Values.restore.nodeId }}
{{- with .Values.restore }}
{{- $location := .s3 | default (printf "%s/%s" .existingClaim .directory) }}
restore_source = {{ printf "%s up to %s" $location (.time | default "its end") | quote }}
{{- end }}
{{- end }}
{{- range $name, $client := .Values.clients }}
clients.{{ $name }}.roles = {{ toJson $client.roles }}
clients.{{ $name }}.ledgers = {{ toJson $client.ledgers | trimAll "[]\"" | quote }}
{{- end }}
{{- if .Values.backup.enabled }}
clients.backup = { roles = ["backup"], ledgers = "all" }
{{- end }}
{{- if .Values.publisher.enabled }}
clients.publisher = { roles = ["reader"], ledgers = "all" }
{{- end }}
{{- end }}

{{- $name := printf "%s-controller" (include "jangbu.baseName" .) }}
{{- $metadata := include "jangbu.metadata" (list . "controller") -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [pods], verbs: [list, delete] }
  - { apiGroups: [""], resources: [pods/eviction, events], verbs: [create] }
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, patch] }
  - { apiGroups: [""], resources: [secrets, configmaps], verbs: [get, create, update] }
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get] }
  - { apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- $metadata | nindent 2 }}
data:
  controller.toml: |
    {{- include "jangbu.controller.config" . | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- $metadata | nindent 2 }}
spec:
  # The controller becomes ready only after the voters have enrolled.
  publishNotReadyAddresses: true
  selector:
    {{- include "jangbu.selector" (list . "controller") | nindent 4 }}
  ports:
    - { name: enrollment, port: 7410, targetPort: enrollment, appProtocol: https }
    - { name: metrics, port: 7402, targetPort: metrics }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- $metadata | nindent 2 }}
spec:
  # An upgrade or a restore can take hours.
  progressDeadlineSeconds: 86400
  {{- include "jangbu.singleton" (list . "controller") | nindent 2 }}
  template:
    metadata:
      {{- $annotations := dict "checksum/config" (include "jangbu.controller.config" . | sha256sum) }}
      {{- include "jangbu.podMetadata" (list . "controller" $annotations) | nindent 6 }}
    spec:
      {{- include "jangbu.pod" . | nindent 6 }}
      {{- include "jangbu.placement" (list . "controller") | indent 6 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: controller
          {{- include "jangbu.container" (list . .Values.controller) | nindent 10 }}
          command: [jangbu-controller, run, --config, /etc/jangbu/controller.toml, --metrics-listen, {{ include "jangbu.listen" (list . 7402) | quote }}]
          {{- include "jangbu.env" (list . "controller") | indent 10 }}
          ports:
            - { name: enrollment, containerPort: 7410 }
            - { name: metrics, containerPort: 7402 }
          livenessProbe:
            httpGet: { path: /metrics, port: metrics }
            timeoutSeconds: 5
          # Helm doesn't wait for a StatefulSet with the strategy OnDelete, but it waits for this probe. Each change of the
          # voters starts a new controller, which writes the file once the cluster is as the values describe it.
          readinessProbe:
            exec:
              command: [sh, -c, "test -e /tmp/ready || { echo 'the cluster is not yet as the values describe it'; exit 1; }"]
            periodSeconds: 3
            timeoutSeconds: 5
          volumeMounts:
            - { name: config, mountPath: /etc/jangbu, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        # The controller keeps its keys here, so they never reach a disk.
        - name: tmp
          emptyDir: { medium: Memory }
