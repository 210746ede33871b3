{{/*
A pod for each voter of `maintenance.voters`, in which an operator runs `jangbu` on that voter's volume. The StatefulSet
has no pods meanwhile. No Service selects these pods, so a node that is started in one is out of every client's reach.
*/}}
{{- range $ordinal := (.Values.maintenance).voters }}
{{- $host := include "jangbu.host" (list $ $ordinal) }}
{{- $env := include "jangbu.client.env" $ | replace (include "jangbu.endpoints" (list $ 7400)) (printf "%s:7400" $host) }}
---
apiVersion: v1
kind: Pod
metadata:
  {{- include "jangbu.metadata" (list $ "maintenance" (printf "%s-maintenance-%d" (include "jangbu.baseName" $) (int $ordinal))) | nindent 2 }}
spec:
  {{- include "jangbu.pod" $ | nindent 2 }}
  {{- include "jangbu.placement" (list $ "voter") | indent 2 }}
  automountServiceAccountToken: false
  # `jangbu` dials the name that the node advertises, which here leads to the pod itself.
  hostAliases:
    - { ip: 127.0.0.1, hostnames: [{{ quote $host }}] }
  containers:
    - name: maintenance
      {{- include "jangbu.container" (list $ $.Values.voters) | nindent 6 }}
      command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
      workingDir: /var/lib/jangbu
      {{- include "jangbu.env" (list $ "voter" $env) | indent 6 }}
      volumeMounts:
        {{- include "jangbu.client.mounts" $ | nindent 8 }}
        - { name: data, mountPath: /var/lib/jangbu }
  volumes:
    {{- include "jangbu.client.volumes" (list $ "admin") | nindent 4 }}
    - name: data
      persistentVolumeClaim: { claimName: data-{{ include "jangbu.baseName" $ }}-{{ $ordinal }} }
{{- end }}
