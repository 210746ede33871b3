{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "jangbu.metadata" (list . "ingress") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: jangbu
      app.kubernetes.io/instance: {{ quote .Release.Name }}
  policyTypes: [Ingress]
  ingress:
    # The release's own pods reach every port, and no other pod reaches the ports for peers and enrolment.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: jangbu
              app.kubernetes.io/instance: {{ quote .Release.Name }}
    # These are the ports of gRPC, the HTTP API and the console.
    - ports: [{ port: 7400 }, { port: 7403 }, { port: 7480 }]
      {{- with .Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- end }}
    # The monitoring port authenticates no caller. The kubelet's probes are always allowed.
    - ports: [{ port: 7402 }]
      from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: {{ quote .Values.networkPolicy.monitoringNamespace }} }
{{- end }}
