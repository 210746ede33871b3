{{- $labels := dict "monitoring.labels" .Values.monitoring.labels }}
{{- if .Values.monitoring.podMonitor }}
{{- $job := printf "jangbu/%s/%s" .Release.Namespace (include "jangbu.baseName" .) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "jangbu.metadata" (list . "monitoring" "" (dict "labels" $labels)) | nindent 2 }}
spec:
  selector:
    {{- include "jangbu.componentsSelector" (list . (list "voter" "replica" "controller" "publisher")) | nindent 4 }}
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
      # The alert rules treat each job as one cluster, and know a program by the beginning of its job's name.
      relabelings:
        - { targetLabel: job, replacement: {{ $job }} }
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]
          regex: (controller|publisher)
          targetLabel: job
          replacement: ${1}-{{ $job }}
        - { sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "jangbu.metadata" (list . "monitoring" "" (dict "labels" $labels)) | nindent 2 }}
spec:
  {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboards }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "jangbu.metadata" (list . "dashboards" "" (dict "ownLabels" (dict "grafana_dashboard" "1"))) | nindent 2 }}
data:
  {{- range $path, $_ := .Files.Glob "files/*.json" }}
  jangbu-{{ base $path }}: |
    {{- $.Files.Get $path | nindent 4 }}
  {{- end }}
{{- end }}
