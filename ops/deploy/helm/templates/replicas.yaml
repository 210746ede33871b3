{{- if .Values.readReplicas.enabled }}
{{- $labels := include "jangbu.selector" (list . "replica") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "jangbu.metadata" (list . "replica") | nindent 2 }}
---
{{ include "jangbu.clientService" (list . "replica" (printf "%s-read" (include "jangbu.baseName" .))) }}
  ports:
    {{- include "jangbu.node.clientPorts" . | nindent 4 }}
---
# The autoscaler owns the field `replicas`.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "jangbu.metadata" (list . "replica") | nindent 2 }}
spec:
  # A replica of a large ledger takes long to join.
  progressDeadlineSeconds: 86400
  strategy:
    type: RollingUpdate
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
  template:
    {{- include "jangbu.node" (list . "replica") | nindent 4 }}
      {{- include "jangbu.placement" (list . "replica") | indent 6 }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "jangbu.metadata" (list . "replica") | nindent 2 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: {{ include "jangbu.baseName" . }}-replica }
  minReplicas: {{ .Values.readReplicas.minReplicas }}
  maxReplicas: {{ .Values.readReplicas.maxReplicas }}
  metrics:
    - type: ContainerResource
      containerResource:
        container: jangbud
        name: cpu
        target: { type: Utilization, averageUtilization: {{ .Values.readReplicas.targetCPUUtilization }} }
  # Replicas are added one at a time, because each join costs the leader a snapshot.
  behavior:
    scaleUp:
      policies: [{ type: Pods, value: 1, periodSeconds: 30 }]
    scaleDown:
      stabilizationWindowSeconds: {{ .Values.readReplicas.scaleDownStabilizationSeconds }}
      policies: [{ type: Pods, value: 1, periodSeconds: 30 }]
{{- end }}
