{{- $policy := .Values.networkPolicy }}
{{- $nodes := list "voter" "replica" }}
{{- $components := concat $nodes (list "controller" "toolbox" "backup" "full-backup" "console" "publisher") }}
{{- /* `jangbu recover` connects to the other voters, to check that none of them is running. */}}
{{- $components = append $components "maintenance" }}
{{- $monitoring := dict "matchLabels" (dict "kubernetes.io/metadata.name" $policy.monitoringNamespace) }}
{{- if or $policy.enabled (dig "controller" true $policy) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "jangbu.metadata" (list . "controller") | nindent 2 }}
spec:
  podSelector:
    {{- include "jangbu.componentsSelector" (list . (list "controller")) | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    # Any caller of the enrolment port can make the controller check a signature, so only nodes reach that port.
    - ports: [{ port: 7410 }]
      from:
        - podSelector:
            {{- include "jangbu.componentsSelector" (list . $nodes) | nindent 12 }}
    - ports: [{ port: 7402 }]
      {{- if $policy.enabled }}
      from:
        - namespaceSelector: {{ toJson $monitoring }}
      {{- end }}
{{- end }}
{{- if $policy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "jangbu.metadata" (list . "ingress") | nindent 2 }}
spec:
  # Policies add up, so this policy would open the enrolment port to more pods if it selected the controller.
  podSelector:
    {{- include "jangbu.componentsSelector" (list . (without $components "controller")) | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    # The release's own pods reach every port, and no other pod reaches the port for peers.
    - from:
        - podSelector:
            {{- include "jangbu.componentsSelector" (list . $components) | nindent 12 }}
    # These are the ports of gRPC, the HTTP API and the console.
    - ports: [{ port: 7400 }, { port: 7403 }, { port: 7480 }]
      {{- with $policy.clients }}
      from: {{ toJson . }}
      {{- end }}
    # The monitoring port authenticates no caller. The kubelet's probes are always allowed.
    - ports: [{ port: 7402 }]
      from:
        - namespaceSelector: {{ toJson $monitoring }}
{{- end }}
