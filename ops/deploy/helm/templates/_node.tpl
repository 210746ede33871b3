{{/* What voters and read replicas have in common. */}}

{{/* Returns node.toml, to which `jangbu-controller enroll` adds the node's id, addresses and certificates. */}}
{{- define "jangbu.node.settings" -}}
listen.client = {{ include "jangbu.listen" (list . 7400) | quote }}
listen.peer = {{ include "jangbu.listen" (list . 7401) | quote }}
listen.metrics = {{ include "jangbu.listen" (list . 7402) | quote }}
listen.api = {{ include "jangbu.listen" (list . 7403) | quote }}
tls.client_certificates = "optional"
{{- /* `toToml` would write whole numbers as floats. */}}
{{- range $name, $setting := .Values.settings }}
{{- if kindIs "map" $setting }}
{{- range $key, $value := $setting }}
{{ $name }}.{{ $key }} = {{ toJson $value }}
{{- end }}
{{- else }}
{{ $name }} = {{ toJson $setting }}
{{- end }}
{{- end }}
{{- include "jangbu.oidc.settings" . }}
{{- end }}

{{- define "jangbu.node.clientPorts" -}}
- { name: client, port: 7400, targetPort: client, appProtocol: tls }
- { name: api, port: 7403, targetPort: api, appProtocol: https }
{{- end }}

{{- define "jangbu.node.agentMounts" -}}
- { name: data, mountPath: /var/lib/jangbu }
- { name: ca, mountPath: /etc/jangbu-ca, readOnly: true }
- { name: token, mountPath: /var/run/secrets/jangbu, readOnly: true }
{{- end }}

{{/* Returns the template of a node's pod, without its placement. Arguments: "voter" or "replica". */}}
{{- define "jangbu.node" -}}
{{- $ := first . -}}
{{- $component := last . -}}
{{- $isVoter := eq $component "voter" -}}
{{- $part := ternary $.Values.voters $.Values.readReplicas $isVoter -}}
{{- $restore := ternary $.Values.restore dict (and $isVoter $.Values.restore.enabled) -}}
{{- $controller := include "jangbu.host" (list $ "controller") -}}
{{- $drainSeconds := div (dig "limits" "drain_ms_max" 10000 $.Values.settings) 1000 -}}
{{- $sidecar := fromYaml "resources: { requests: { cpu: 1m, memory: 16Mi }, limits: { memory: 128Mi } }" -}}
{{- /* The settings are part of the pod, so a bad setting reaches only the pods that were upgraded. */ -}}
{{- $settings := printf "%s\n" (include "jangbu.node.settings" $) -}}
{{- $annotations := dict "jangbu/settings" $settings "kubectl.kubernetes.io/default-container" "jangbud" -}}
metadata:
  {{- include "jangbu.podMetadata" (list $ $component $annotations) | nindent 2 }}
spec:
  {{- include "jangbu.pod" $ | nindent 2 }}
  # The service account decides whether the controller enrols a voter or a replica.
  serviceAccountName: {{ include "jangbu.baseName" $ }}-{{ $component }}
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: {{ add $drainSeconds 20 }}
  initContainers:
    # This container has the node's resources, because a restore loads the state.
    - name: enroll
      {{- include "jangbu.container" (list $ $part) | nindent 6 }}
      command:
        - jangbu-controller
        - enroll
        - --controller
        - "{{ $controller }}:7410"
        {{- range $part.avoidLeadershipIn }}
        - {{ printf "--avoid-leadership-in=%s" . | quote }}
        {{- end }}
      {{- if $restore }}
      args:
        - --
        - jangbu
        - backup
        - restore
        # As a table, the result would end with manual steps, which the controller takes here.
        - --output=json
        - {{ include "jangbu.backup.location" $restore | quote }}
        {{- with $restore.time }}
        - --time={{ . }}
        {{- end }}
      {{- include "jangbu.backup.envFrom" $restore | indent 6 }}
      {{- end }}
      {{- include "jangbu.env" (list $ $component (include "jangbu.backup.env" $restore)) | indent 6 }}
      volumeMounts:
        {{- include "jangbu.node.agentMounts" $ | nindent 8 }}
        - { name: settings, mountPath: /etc/jangbu, readOnly: true }
        - { name: tmp, mountPath: /tmp }
        {{- include "jangbu.backup.mounts" $restore | indent 8 }}
    - name: renew
      {{- include "jangbu.container" (list $ $sidecar) | nindent 6 }}
      restartPolicy: Always
      command: [jangbu-controller, renew, --controller, "{{ $controller }}:7410"]
      {{- include "jangbu.env" . | indent 6 }}
      volumeMounts:
        {{- include "jangbu.node.agentMounts" $ | nindent 8 }}
  containers:
    - name: jangbud
      {{- include "jangbu.container" (list $ $part) | nindent 6 }}
      command: [jangbud, --config, /var/lib/jangbu/identity/node.toml]
      {{- include "jangbu.env" . | indent 6 }}
      ports:
        - { name: client, containerPort: 7400 }
        - { name: peer, containerPort: 7401 }
        - { name: metrics, containerPort: 7402 }
        - { name: api, containerPort: 7403 }
      # /livez answers while the node loads its state, so no start-up probe is needed. It doesn't depend on other
      # nodes: restarting pods because there is no quorum would prevent one.
      livenessProbe:
        httpGet: { path: /livez, port: metrics }
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 3
      # A voter is ready if a quorum confirms a read. A replica that has caught up stays ready without a quorum.
      readinessProbe:
        httpGet: { path: {{ ternary "/readyz" "/readyz/stale" $isVoter }}, port: metrics }
        periodSeconds: 2
        timeoutSeconds: 3
        failureThreshold: 2
      {{- if not $isVoter }}
      # The Service must stop sending new connections before the replica drains.
      lifecycle:
        preStop:
          sleep: { seconds: 5 }
      {{- end }}
      volumeMounts:
        - { name: data, mountPath: /var/lib/jangbu }
        - { name: tmp, mountPath: /tmp }
    {{- include "jangbu.oidc.containers" (list $ $component $sidecar) | indent 4 }}
  volumes:
    - name: settings
      downwardAPI:
        items:
          - path: node.toml
            fieldRef: { fieldPath: "metadata.annotations['jangbu/settings']" }
    - name: ca
      configMap: { name: {{ include "jangbu.baseName" $ }}-ca }
    - name: token
      projected:
        sources:
          - serviceAccountToken: { path: token, audience: {{ $controller }}, expirationSeconds: 600 }
    - name: tmp
      emptyDir: {}
    {{- include "jangbu.oidc.volumes" $ | indent 4 }}
    {{- include "jangbu.backup.volumes" $restore | indent 4 }}
    {{- if not $isVoter }}
    - name: data
      ephemeral:
        volumeClaimTemplate:
          metadata:
            labels:
              {{- include "jangbu.selector" . | nindent 14 }}
          spec:
            {{- include "jangbu.claim" $part.storage | nindent 12 }}
    {{- end }}
{{- end }}
