{{/*
A pod for each voter of `maintenance.voters`, in which an operator runs `jangbu` on that voter's volume. The StatefulSet
has no pods meanwhile. With `maintenance.readBackup`, the pod has the same access to the backup as the backup's own pod.
*/}}
{{- $readsBackup := (.Values.maintenance).readBackup | default false }}
{{- $backup := ternary .Values.backup dict $readsBackup }}
{{- $envComponent := ternary "backup" "voter" $readsBackup }}
{{- range $ordinal := (.Values.maintenance).voters }}
{{- $name := printf "%s-maintenance-%d" (include "jangbu.baseName" $) (int $ordinal) }}
{{- /* A cloud's workload identity, or a network policy for egress, can depend on labels and annotations. */}}
{{- $labels := dict "backup.podLabels" $backup.podLabels }}
{{- $annotations := dict "backup.podAnnotations" $backup.podAnnotations }}
{{- $metadata := dict "labels" $labels "annotations" $annotations }}
---
apiVersion: v1
kind: Pod
metadata:
  {{- include "jangbu.metadata" (list $ "maintenance" $name $metadata) | nindent 2 }}
spec:
  {{- include "jangbu.pod" $ | nindent 2 }}
  {{- include "jangbu.placement" (list $ "voter") | indent 2 }}
  {{- if $readsBackup }}
  serviceAccountName: {{ include "jangbu.baseName" $ }}-backup
  {{- end }}
  automountServiceAccountToken: false
  containers:
    - name: maintenance
      {{- include "jangbu.container" (list $ $.Values.voters) | nindent 6 }}
      command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
      workingDir: /var/lib/jangbu
      {{- include "jangbu.backup.envFrom" $backup | indent 6 }}
      {{- include "jangbu.env" (list $ $envComponent (include "jangbu.backup.env" $backup)) | indent 6 }}
      volumeMounts:
        - { name: data, mountPath: /var/lib/jangbu }
        - { name: tmp, mountPath: /tmp }
        {{- include "jangbu.backup.mounts" $backup | indent 8 }}
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: data-{{ include "jangbu.baseName" $ }}-{{ $ordinal }} }
    - name: tmp
      emptyDir: {}
    {{- include "jangbu.backup.volumes" $backup | indent 4 }}
{{- end }}
