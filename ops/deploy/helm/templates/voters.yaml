{{- $labels := include "jangbu.labels" (list . "voter") }}
{{- $spread := .Values.voters.spread -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "jangbu.metadata" (list . "voter") | nindent 2 }}
---
# This Service leads to any voter that is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "jangbu.metadata" (list . "voter" .Release.Name) | nindent 2 }}
spec:
  selector:
    {{- $labels | nindent 4 }}
  ports:
    {{- include "jangbu.node.clientPorts" . | nindent 4 }}
{{- range $index := until (int .Values.voters.count) }}
{{- $pod := printf "%s-%d" $.Release.Name (add1 $index) }}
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
  {{- include "jangbu.metadata" (list . "voter" .Release.Name) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "jangbu.metadata" (list . "voter" .Release.Name) | nindent 2 }}
spec:
  serviceName: {{ quote .Release.Name }}
  replicas: {{ .Values.voters.count }}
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
    {{- include "jangbu.node" (list . "voter") | nindent 4 }}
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
              {{- $labels | nindent 14 }}
      affinity:
        podAntiAffinity:
          {{- if eq $spread "preferred" }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- $labels | nindent 20 }}
          {{- else }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- $labels | nindent 18 }}
          {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "jangbu.claim" .Values.voters.storage | nindent 8 }}
