{{/* Returns the rules that keep the voters apart. */}}
{{- define "jangbu.voter.spread" -}}
{{- $labels := include "jangbu.selector" (list . "voter") }}
{{- $spread := .Values.voters.spread -}}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    {{- if eq $spread "zones" }}
    minDomains: 3
    whenUnsatisfiable: DoNotSchedule
    {{- else }}
    whenUnsatisfiable: ScheduleAnyway
    {{- end }}
    labelSelector:
      matchLabels:
        {{- $labels | nindent 8 }}
affinity:
  podAntiAffinity:
    {{- if eq $spread "preferred" }}
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              {{- $labels | nindent 14 }}
    {{- else }}
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels:
            {{- $labels | nindent 12 }}
    {{- end }}
{{- end }}

{{- define "jangbu.voters.template" -}}
{{ include "jangbu.node" (list . "voter") }}
  {{- include "jangbu.placement" (list . "voter" (include "jangbu.voter.spread" .)) | indent 2 }}
{{- end }}

{{/* Returns the number of the voters' pods, which is 0 during maintenance. */}}
{{- define "jangbu.voters.podsCount" -}}
{{ ternary .Values.voters.count 0 (empty (.Values.maintenance).voters) }}
{{- end }}

{{/* Returns a hash of what the controller must bring about. It is in the StatefulSet and in controller.toml. */}}
{{- define "jangbu.voters.checksum" -}}
{{ print (include "jangbu.voters.podsCount" .) (include "jangbu.voters.template" .) | sha256sum }}
{{- end }}

{{- $labels := include "jangbu.selector" (list . "voter") }}
{{- /* A restore runs in a voter's pod, so the voters have the restore's cloud identity, but only while it is enabled. */}}
{{- $identity := dict }}
{{- if .Values.restore.enabled }}
{{- $identity = dict "restore.serviceAccount.annotations" (.Values.restore.serviceAccount).annotations }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "jangbu.metadata" (list . "voter" "" (dict "annotations" $identity)) | nindent 2 }}
---
# This Service leads to any voter that is ready.
{{ include "jangbu.clientService" (list . "voter" (include "jangbu.baseName" .)) }}
  ports:
    {{- include "jangbu.node.clientPorts" . | nindent 4 }}
{{- range $index := until (int .Values.voters.count) }}
{{- $pod := printf "%s-%d" (include "jangbu.baseName" $) (add1 $index) }}
---
# A voter's own Service keeps its IP address across restarts, so no DNS cache has to expire.
apiVersion: v1
kind: Service
metadata:
  {{- include "jangbu.metadata" (list $ "voter" $pod) | nindent 2 }}
spec:
  # Voters must reach each other to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- $labels | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    {{- include "jangbu.node.clientPorts" $ | nindent 4 }}
    - { name: peer, port: 7401, targetPort: peer, appProtocol: tls }
    - { name: metrics, port: 7402, targetPort: metrics }
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "jangbu.metadata" (list . "voter" (include "jangbu.baseName" .)) | nindent 2 }}
spec:
  # The controller sets minAvailable to all members but one, and until then no eviction is allowed. A number from the
  # values would fall with voters.count, while the cluster still has the voters that were scaled away.
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- $checksum := dict "jangbu/checksum" (include "jangbu.voters.checksum" .) }}
  {{- include "jangbu.metadata" (list . "voter" (include "jangbu.baseName" .) (dict "ownAnnotations" $checksum)) | nindent 2 }}
spec:
  serviceName: {{ quote (include "jangbu.baseName" .) }}
  replicas: {{ include "jangbu.voters.podsCount" . }}
  ordinals: { start: 1 }
  # No voter can become ready alone, so none may wait for another.
  podManagementPolicy: Parallel
  # A rolling update would delete a second voter while one is down. The controller evicts outdated pods instead.
  updateStrategy: { type: OnDelete }
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
  template:
    {{- include "jangbu.voters.template" . | nindent 4 }}
  # Kubernetes refuses any change of this template, so it has no commonLabels and no commonAnnotations.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        {{- include "jangbu.claim" .Values.voters.storage | nindent 8 }}
