{{/* What all pods have in common. A template with several arguments takes a list, which begins with the root context. */}}

{{/* Returns the name with which all objects begin. The comments in this chart call it RELEASE. */}}
{{- define "jangbu.baseName" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{/*
Returns the labels that select the pods of a component. Arguments: the component.
A parent chart shares the names of templates with this chart, so no template has a name that `helm create` generates.
*/}}
{{- define "jangbu.selector" -}}
app.kubernetes.io/name: jangbu
app.kubernetes.io/instance: {{ include "jangbu.baseName" (first .) | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/*
Returns a label selector for the pods of several components. Arguments: the list of components.
The list is needed because the pods of a parent chart can have the same name and instance.
*/}}
{{- define "jangbu.componentsSelector" -}}
matchLabels:
  app.kubernetes.io/name: jangbu
  app.kubernetes.io/instance: {{ include "jangbu.baseName" (first .) | quote }}
matchExpressions:
  - { key: app.kubernetes.io/component, operator: In, values: {{ toJson (last .) }} }
{{- end }}

{{/*
Returns the metadata of an object. Arguments: the component, optionally a name other than RELEASE-COMPONENT, and
optionally a dictionary of further arguments for "jangbu.labelsAndAnnotations". An empty name is the default name.
*/}}
{{- define "jangbu.metadata" -}}
{{- $ := first . -}}
{{- $component := index . 1 -}}
{{- $name := "" -}}
{{- if ge (len .) 3 }}{{ $name = index . 2 }}{{ end -}}
{{- $arguments := dict -}}
{{- if eq (len .) 4 }}{{ $arguments = last . }}{{ end -}}
{{- $_ := set $arguments "root" $ -}}
{{- $_ := set $arguments "component" $component -}}
name: {{ $name | default (printf "%s-%s" (include "jangbu.baseName" $) $component) | quote }}
namespace: {{ $.Release.Namespace | quote }}
{{ include "jangbu.labelsAndAnnotations" $arguments }}
{{- end }}

{{/* Returns the host name of the Service RELEASE-SUFFIX. Arguments: the suffix. */}}
{{- define "jangbu.host" -}}
{{ include "jangbu.baseName" (first .) }}-{{ last . }}.{{ (first .).Release.Namespace }}.svc
{{- end }}

{{/* Returns the addresses of all voters, separated by commas. Arguments: the port. */}}
{{- define "jangbu.endpoints" -}}
{{- $ := first . -}}
{{- $port := last . -}}
{{- range $index := until (int $.Values.voters.count) -}}
{{ if $index }},{{ end }}{{ include "jangbu.host" (list $ (add1 $index)) }}:{{ $port }}
{{- end -}}
{{- end }}

{{/* Returns the fields of a Deployment whose pod must not run twice. Arguments: the component. */}}
{{- define "jangbu.singleton" -}}
replicas: 1
strategy: { type: Recreate }
selector:
  matchLabels:
    {{- include "jangbu.selector" . | nindent 4 }}
{{- end }}

{{/* Returns the fields of every pod. With those of "jangbu.container", they meet the "restricted" Pod Security Standard. */}}
{{- define "jangbu.pod" -}}
# Service links would set variables that begin with JANGBU_.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Returns the fields of every container. Arguments: its part of the values, with `resources` and perhaps `image`. */}}
{{- define "jangbu.container" -}}
{{- $ := first . -}}
{{- $part := last . -}}
{{- $image := printf "%s:%s" $.Values.image.repository ($.Values.image.tag | default $.Chart.AppVersion) -}}
image: {{ $part.image | default $image | quote }}
imagePullPolicy: {{ $.Values.image.pullPolicy }}
resources: {{ toJson $part.resources }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* Returns the specification of a claim. Its argument is a `storage` of the values. */}}
{{- define "jangbu.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ quote .size }} }
{{- end }}

{{/* Returns the variables by which a program reaches the voters with its client certificate. */}}
{{- define "jangbu.client.env" -}}
- { name: JANGBU_GRPC_ENDPOINTS, value: {{ include "jangbu.endpoints" (list . 7400) | quote }} }
- { name: JANGBU_CA, value: /etc/jangbu-client/ca.crt }
- { name: JANGBU_CERT, value: /etc/jangbu-client/tls.crt }
- { name: JANGBU_KEY, value: /etc/jangbu-client/tls.key }
{{- end }}

{{- define "jangbu.client.mounts" -}}
- { name: client, mountPath: /etc/jangbu-client, readOnly: true }
- { name: tmp, mountPath: /tmp }
{{- end }}

{{/* Returns the volumes of a client. Arguments: the client's name. */}}
{{- define "jangbu.client.volumes" -}}
- name: client
  secret: { secretName: {{ include "jangbu.baseName" (first .) }}-client-{{ last . }}, defaultMode: 0440 }
- name: tmp
  emptyDir: {}
{{- end }}

{{/* Returns certificates.lifetime in seconds. */}}
{{- define "jangbu.lifetimeSeconds" -}}
{{- $lifetime := .Values.certificates.lifetime -}}
{{- $unitSeconds := get (dict "s" 1 "m" 60 "h" 3600 "d" 86400) (trunc -1 $lifetime) -}}
{{ mul (regexFind "[0-9]+" $lifetime) $unitSeconds }}
{{- end }}
