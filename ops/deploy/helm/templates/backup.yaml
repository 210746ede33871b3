{{/* The continuous backup, and the CronJob that takes full backups and prunes. */}}

{{/* Returns the fields that the pods of the continuous backup and of the CronJob share. */}}
{{- define "jangbu.backup.pod" -}}
{{ include "jangbu.pod" . }}
serviceAccountName: {{ include "jangbu.baseName" . }}-backup
# A cloud's workload identity mounts a token of its own.
automountServiceAccountToken: false
volumes:
  {{- include "jangbu.client.volumes" (list . "backup") | nindent 2 }}
  {{- include "jangbu.backup.volumes" .Values.backup | indent 2 }}
{{- end }}

{{/* Returns the fields of a container that reaches the voters and the backup location. */}}
{{- define "jangbu.backup.container" -}}
{{- $variables := print (include "jangbu.client.env" .) (include "jangbu.backup.env" .Values.backup) -}}
{{ include "jangbu.container" (list . .Values.backup) }}
{{- include "jangbu.backup.envFrom" .Values.backup }}
{{- include "jangbu.env" (list . "backup" $variables) }}
volumeMounts:
  {{- include "jangbu.client.mounts" . | nindent 2 }}
  {{- include "jangbu.backup.mounts" .Values.backup | indent 2 }}
{{- end }}

{{/* Returns the rule that puts a Job on the continuous backup's machine, where a ReadWriteOnce claim is attached. */}}
{{- define "jangbu.fullBackup.affinity" -}}
{{- if .Values.backup.existingClaim }}
affinity:
  podAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          {{- include "jangbu.componentsSelector" (list . (list "backup")) | nindent 10 }}
{{- end }}
{{- end }}

{{/* Returns the rule that puts a new pod of the continuous backup beside a running Job, which keeps the claim attached. */}}
{{- define "jangbu.backup.affinity" -}}
{{- if .Values.backup.existingClaim }}
affinity:
  podAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            {{- include "jangbu.componentsSelector" (list . (list "full-backup")) | nindent 12 }}
{{- end }}
{{- end }}

{{- if .Values.backup.enabled }}
{{- $location := include "jangbu.backup.location" .Values.backup | quote }}
{{- $identity := dict "backup.serviceAccount.annotations" (.Values.backup.serviceAccount).annotations }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "jangbu.metadata" (list . "backup" "" (dict "annotations" $identity)) | nindent 2 }}
{{- /* The backup stops while a maintenance pod reads it, so that it doesn't change and its claim can be attached. */}}
{{- if not (.Values.maintenance).readBackup }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "jangbu.metadata" (list . "backup") | nindent 2 }}
spec:
  {{- include "jangbu.singleton" (list . "backup") | nindent 2 }}
  template:
    metadata:
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "backup" }}
      {{- include "jangbu.podMetadata" (list . "backup" $annotations) | nindent 6 }}
    spec:
      {{- include "jangbu.backup.pod" . | nindent 6 }}
      {{- include "jangbu.placement" (list . "backup" (include "jangbu.backup.affinity" .)) | indent 6 }}
      # `backup run` fails if there is no quorum at its start, as during the installation.
      initContainers:
        - name: wait-for-leader
          {{- include "jangbu.container" (list . .Values.backup) | nindent 10 }}
          command: [sh, -c, "until jangbu cluster health --timeout 3s | grep -E '^leader +node'; do sleep 2; done"]
          {{- include "jangbu.env" (list . "backup" (include "jangbu.client.env" .)) | indent 10 }}
          volumeMounts:
            {{- include "jangbu.client.mounts" . | nindent 12 }}
      containers:
        - name: backup
          {{- include "jangbu.backup.container" . | nindent 10 }}
          command: [jangbu, backup, run, {{ $location }}, --follow]
          # The pod isn't ready until the location can be read, so that `helm --wait` fails for a backup that can't work.
          # The delay lets `backup run` fail first. The threshold never ends a long first backup.
          startupProbe:
            exec:
              command: [jangbu, backup, list, {{ $location }}, --segments=none]
            initialDelaySeconds: 5
            periodSeconds: 5
            timeoutSeconds: 60
            failureThreshold: 1000000
{{- with .Values.backup.schedule }}
{{- $retention := $.Values.backup.retention | default dict }}
---
# `backup run` and `backup prune` may run beside `backup run --follow` (docs/operating/backup.md).
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "jangbu.metadata" (list $ "full-backup") | nindent 2 }}
spec:
  schedule: {{ quote . }}
  timeZone: {{ $.Values.backup.timeZone | default "Etc/UTC" | quote }}
  # A prune must not meet another Job's unfinished full backup, whose pieces it would delete.
  concurrencyPolicy: Forbid
  # A Job that couldn't start within an hour of its time is skipped, rather than started in the busy hours.
  startingDeadlineSeconds: 3600
  jobTemplate:
    metadata:
      {{- include "jangbu.labelsAndAnnotations" (dict "root" $ "component" "full-backup") | nindent 6 }}
    spec:
      # The deadline also ends a Job whose pod never starts, which would otherwise block all later Jobs.
      activeDeadlineSeconds: {{ $.Values.backup.activeDeadlineSeconds | default 43200 | int64 }}
      backoffLimit: 2
      # Exit code 3 reports missing or damaged objects. A retry could succeed after their repair, and hide the loss.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes: { operator: In, values: [3] }
      # A retry waits until the previous pod has ended.
      podReplacementPolicy: Failed
      template:
        metadata:
          {{- include "jangbu.podMetadata" (list $ "full-backup" dict) | nindent 10 }}
        spec:
          {{- include "jangbu.backup.pod" $ | nindent 10 }}
          {{- include "jangbu.placement" (list $ "full-backup" (include "jangbu.fullBackup.affinity" $)) | indent 10 }}
          restartPolicy: Never
          {{- $isPruning := or $retention.keep $retention.keepDays }}
          {{- if $isPruning }}
          # Kubernetes starts the container `prune` only after this container has succeeded.
          initContainers:
          {{- else }}
          containers:
          {{- end }}
            - name: backup
              {{- include "jangbu.backup.container" $ | nindent 14 }}
              command: [jangbu, backup, run, {{ $location }}]
          {{- if $isPruning }}
          containers:
            - name: prune
              {{- include "jangbu.backup.container" $ | nindent 14 }}
              command:
                - jangbu
                - backup
                - prune
                - {{ $location }}
                {{- with $retention.keep }}
                - --keep={{ int64 . }}
                {{- end }}
                {{- with $retention.keepDays }}
                - --keep-days={{ int64 . }}
                {{- end }}
          {{- end }}
{{- end }}
{{- end }}
{{- end }}
