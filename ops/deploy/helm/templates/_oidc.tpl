{{/* What the pod of a node needs for the providers in the value `oidc`. */}}

{{/*
Returns the path of a provider's keys on the node's volume. Arguments: the provider's name and its values.
The path depends on the issuer, so that the keys of a former issuer are never taken for those of a new one.
*/}}
{{- define "jangbu.oidc.keysFile" -}}
/var/lib/jangbu/oidc-{{ index . 1 }}/{{ (last .).issuer | sha256sum | trunc 8 }}.json
{{- end }}

{{/* Returns the tables [[oidc]] of node.toml. */}}
{{- define "jangbu.oidc.settings" -}}
{{- range $name, $provider := .Values.oidc }}
[[oidc]]
name = {{ toJson $name }}
issuer = {{ toJson .issuer }}
audience = {{ toJson .audience }}
keys_file = {{ include "jangbu.oidc.keysFile" (list $ $name $provider) | toJson }}
{{- with .audienceClaim }}
audience_claim = {{ toJson . }}
{{- end }}
{{- with .subjectClaim }}
subject_claim = {{ toJson . }}
{{- end }}
{{- with .groupsClaim }}
groups_claim = {{ toJson . }}
{{- end }}
{{- with .authorsMax }}
authors_max = {{ toJson . }}
{{- end }}
{{- with .lifetimeSecondsMax }}
lifetime_s_max = {{ toJson . }}
{{- end }}
{{- range .rules }}
[[oidc.rules]]
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Returns a sidecar for each provider, which keeps its keys current. Arguments: the component, and a part with `resources`. */}}
{{- define "jangbu.oidc.containers" -}}
{{- $ := first . -}}
{{- $component := index . 1 -}}
{{- $sidecar := last . -}}
{{- range $name, $provider := $.Values.oidc }}
- name: oidc-{{ $name }}
  {{- include "jangbu.container" (list $ $sidecar) | nindent 2 }}
  # A pod isn't ready while one of its containers has ended. So the shell outlives every failure of the command.
  command:
    - sh
    - -c
    - |
      trap 'exit 0' TERM
      while true; do
        { jangbu oidc keys "$@"; sleep 10; } &
        wait
      done
    - sh
  args:
    - {{ quote .issuer }}
    - --file={{ include "jangbu.oidc.keysFile" (list $ $name $provider) }}
    - --follow
    {{- with .jwksUrl }}
    - {{ printf "--jwks-url=%s" . | quote }}
    {{- end }}
    {{- if .serviceAccounts }}
    - --jwks-url=https://kubernetes.default.svc/openid/v1/jwks
    - --provider-token-file=/etc/jangbu-oidc/token
    {{- end }}
    {{- if or .serviceAccounts .caConfigMap }}
    - --provider-ca=/etc/jangbu-oidc/ca.crt
    {{- end }}
  {{- include "jangbu.env" (list $ $component) | indent 2 }}
  volumeMounts:
    # The sidecar sees neither the ledger, nor the node's private keys, nor another provider's keys.
    - { name: data, mountPath: /var/lib/jangbu/oidc-{{ $name }}, subPath: oidc-{{ $name }} }
    {{- if or .serviceAccounts .caConfigMap }}
    - { name: oidc-{{ $name }}, mountPath: /etc/jangbu-oidc, readOnly: true }
    {{- end }}
{{- end }}
{{- end }}

{{/* Returns the volumes of the sidecars. Their ConfigMaps are optional, because a node must start without them. */}}
{{- define "jangbu.oidc.volumes" -}}
{{- range $name, $provider := .Values.oidc }}
{{- if .serviceAccounts }}
- name: oidc-{{ $name }}
  projected:
    sources:
      - serviceAccountToken: { path: token }
      - configMap: { name: kube-root-ca.crt, optional: true }
{{- else if .caConfigMap }}
- name: oidc-{{ $name }}
  configMap: { name: {{ quote .caConfigMap }}, optional: true }
{{- end }}
{{- end }}
{{- end }}
