{{/* Refuses the combinations of values for which the schema can't give a clear message. It renders nothing. */}}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
{{- fail "the release's name must begin with a letter, and have at most 40 lower-case letters, digits and hyphens" }}
{{- end }}

{{- if gt (int .Values.replicas.min) (int .Values.replicas.max) }}
{{- fail "replicas.min must not be above replicas.max" }}
{{- end }}

{{- if and .Values.replicas.enabled (not (dig "requests" "cpu" "" .Values.replicas.resources)) }}
{{- fail "replicas.resources.requests.cpu is needed, because the autoscaler compares the load with it" }}
{{- end }}

{{- range $name := list "backup" "restore" }}
{{- $part := get $.Values $name }}
{{- if and $part.enabled (eq (empty $part.s3) (empty $part.existingClaim)) }}
{{- fail (printf "set exactly one of %s.s3 and %s.existingClaim" $name $name) }}
{{- end }}
{{- range $key := list "s3" "s3Secret" "existingClaim" "keySecret" "time" }}
{{- if and (get $part $key) (not $part.enabled) }}
{{- fail (printf "%s.%s has no effect: set %s.enabled=true, or remove the value" $name $key $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and .Values.publisher.enabled (empty .Values.publisher.args) }}
{{- fail "publisher.args must name a sink: see `jangbu-publish --help`" }}
{{- end }}

{{- if not .Values.clients.admin }}
{{- fail "the toolbox needs clients.admin" }}
{{- end }}

{{- range $name := list "backup" "publisher" }}
{{- if hasKey $.Values.clients $name }}
{{- fail (printf "clients.%s is reserved for the chart's own %s" $name $name) }}
{{- end }}
{{- end }}

{{- $lifetimeSeconds := int64 (include "jangbu.lifetimeSeconds" .) }}
{{- if or (lt $lifetimeSeconds 60) (gt $lifetimeSeconds (mul 3650 86400)) }}
{{- fail "certificates.lifetime must be between 1m and 3650d" }}
{{- end }}

{{- /* Claims survive `helm uninstall`, so this check also covers a second installation. */}}
{{- range $ordinal := untilStep (int (add1 .Values.voters.count)) 6 1 }}
{{- $claim := printf "data-%s-%d" $.Release.Name $ordinal }}
{{- $found := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- if ne (dig "status" "phase" "Pending" $found) "Pending" }}
{{- $advice := "If `jangbu member list` doesn't show its voter, delete the claim" }}
{{- fail (printf "voters.count can't be lowered while the claim %s has a volume. %s" $claim $advice) }}
{{- end }}
{{- end }}
