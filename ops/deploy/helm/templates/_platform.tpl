{{/*
The settings that every component takes: labels, annotations, placement and environment variables.

A user's settings add to the chart's own, and never replace them. A conflict fails with the name of the value.
*/}}

{{/* Returns the key under which the values have a component's settings. Its argument is the component. */}}
{{- define "jangbu.valuesKey" -}}
{{ get (dict "voter" "voters" "replica" "readReplicas" "full-backup" "backup") . | default . }}
{{- end }}

{{/*
Returns the fields `labels` and `annotations` of an object or a pod. Its argument is a dictionary:

  root, component   the root context, and the component whose selector labels the result has
  ownLabels         further labels of the chart
  ownAnnotations    the chart's annotations
  labels            the user's labels, by the name of their value; they take precedence over commonLabels
  annotations       the user's annotations, by the name of their value; they take precedence over commonAnnotations
  isPod             whether to leave out commonAnnotations, so that a change of those restarts no pod
*/}}
{{- define "jangbu.labelsAndAnnotations" -}}
{{- $selector := include "jangbu.selector" (list .root .component) | fromYaml -}}
{{- $ownLabels := merge $selector (.ownLabels | default dict) -}}
{{- $ownAnnotations := .ownAnnotations | default dict -}}
{{- $commonLabels := dict "commonLabels" .root.Values.commonLabels -}}
{{- $commonAnnotations := ternary dict (dict "commonAnnotations" .root.Values.commonAnnotations) (eq true (.isPod | default false)) -}}
{{- /* Kubernetes sets these labels on pods. Services, workloads and the controller rely on them. */ -}}
{{- $reservedLabels := "^((statefulset|apps|batch)\\.kubernetes\\.io/.*|controller-revision-hash|pod-template-hash|controller-uid|job-name)$" -}}
labels:
  {{- include "jangbu.addEntries" (list $ownLabels $reservedLabels (list $commonLabels .labels)) | nindent 2 }}
{{- $annotations := include "jangbu.addEntries" (list $ownAnnotations "^jangbu/" (list $commonAnnotations .annotations)) }}
{{- if fromYaml $annotations }}
annotations:
  {{- $annotations | nindent 2 }}
{{- end }}
{{- end }}

{{/*
Returns the chart's labels or annotations together with the user's. Arguments, without the root context: the chart's
entries, a pattern of further reserved keys, and a list of the user's entries by the name of their value.
*/}}
{{- define "jangbu.addEntries" -}}
{{- $own := index . 0 -}}
{{- $reserved := index . 1 -}}
{{- $result := deepCopy $own -}}
{{- range $layer := index . 2 }}
{{- range $field, $entries := $layer }}
{{- range $key, $value := $entries }}
{{- if or (hasKey $own $key) (regexMatch $reserved $key) }}
{{- fail (printf "%s must not set %s, because the chart relies on that key: remove it" $field $key) }}
{{- end }}
{{- $_ := set $result $key $value }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $result }}
{{- end }}

{{/* Returns the metadata of a pod. Arguments: the component, and the chart's own annotations. */}}
{{- define "jangbu.podMetadata" -}}
{{- $ := first . -}}
{{- $component := index . 1 -}}
{{- $key := include "jangbu.valuesKey" $component -}}
{{- $part := get $.Values $key -}}
{{- include "jangbu.labelsAndAnnotations" (dict
  "root" $
  "component" $component
  "isPod" true
  "ownAnnotations" (last .)
  "labels" (dict (printf "%s.podLabels" $key) $part.podLabels)
  "annotations" (dict (printf "%s.podAnnotations" $key) $part.podAnnotations)
) }}
{{- end }}

{{/*
Returns the fields that choose a pod's machine. Arguments: the component, and optionally the chart's own `affinity`
and `topologySpreadConstraints` as YAML.
*/}}
{{- define "jangbu.placement" -}}
{{- $ := first . -}}
{{- $component := index . 1 -}}
{{- $own := dict -}}
{{- if eq (len .) 3 }}{{ $own = fromYaml (last .) }}{{ end -}}
{{- $key := include "jangbu.valuesKey" $component -}}
{{- $part := get $.Values $key -}}

{{- range $field := list "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $part $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}

{{- /* The chart's affinities are lists of terms. A pod must meet all required terms, so the lists are joined. */}}
{{- $affinity := deepCopy ($part.affinity | default dict) }}
{{- range $kind, $ownRules := $own.affinity }}
{{- $rules := get $affinity $kind | default dict }}
{{- range $strength, $terms := $ownRules }}
{{- $_ := set $rules $strength (concat $terms (get $rules $strength | default list)) }}
{{- end }}
{{- $_ := set $affinity $kind $rules }}
{{- end }}
{{- with $affinity }}
affinity: {{ toJson . }}
{{- end }}

{{- $constraints := $own.topologySpreadConstraints | default list }}
{{- range $constraint := $part.topologySpreadConstraints }}
{{- range $own.topologySpreadConstraints }}
{{- if and (eq .topologyKey $constraint.topologyKey) (eq .whenUnsatisfiable $constraint.whenUnsatisfiable) }}
{{- fail (printf "%s.topologySpreadConstraints repeats the chart's constraint on %s: remove it, or change %s.spread" $key .topologyKey $key) }}
{{- end }}
{{- end }}
{{- /* Without a selector, a constraint would count no pod and have no effect. */}}
{{- if not (hasKey $constraint "labelSelector") }}
{{- $selector := include "jangbu.selector" (list $ $component) | fromYaml }}
{{- $constraint = set (deepCopy $constraint) "labelSelector" (dict "matchLabels" $selector) }}
{{- end }}
{{- $constraints = append $constraints $constraint }}
{{- end }}
{{- with $constraints }}
topologySpreadConstraints: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Returns the field `env` of a container. Arguments: the component, and optionally the chart's own variables as YAML. */}}
{{- define "jangbu.env" -}}
{{- $ := first . -}}
{{- $key := include "jangbu.valuesKey" (index . 1) -}}
{{- $own := list -}}
{{- if eq (len .) 3 }}{{ $own = fromYamlArray (last .) }}{{ end -}}
{{- $extra := (get $.Values $key).extraEnv | default list -}}
{{- range $variable := $extra }}
{{- range $own }}
{{- if eq .name $variable.name }}
{{- fail (printf "%s.extraEnv must not set %s, because the chart sets that variable: remove it" $key .name) }}
{{- end }}
{{- end }}
{{- end }}
{{- with concat $own $extra }}
env:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/*
Returns a Service for clients, up to its ports. Arguments: the component, and the Service's name.
Its type can expose it outside Kubernetes, so it must never get a port for peers, metrics or enrolment.
*/}}
{{- define "jangbu.clientService" -}}
{{- $ := first . -}}
{{- $component := index . 1 -}}
{{- $key := include "jangbu.valuesKey" $component -}}
{{- $service := (get $.Values $key).service | default dict -}}
{{- $annotations := dict (printf "%s.service.annotations" $key) $service.annotations -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "jangbu.metadata" (list $ $component (last .) (dict "annotations" $annotations)) | nindent 2 }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "jangbu.selector" (list $ $component) | nindent 4 }}
{{- end }}

{{/* Returns the address at which a container listens for other pods. Arguments: the port. */}}
{{- define "jangbu.listen" -}}
{{- $isIpv6 := eq "::" ((first .).Values.listenAddress | default "") -}}
{{ ternary "[::]" "0.0.0.0" $isIpv6 }}:{{ last . }}
{{- end }}
