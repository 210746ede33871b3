{{/* Refuses the combinations of values for which the schema can't give a clear message. It renders nothing. */}}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" (include "jangbu.baseName" .)) }}
{{- fail "fullnameOverride, or else the release's name, must begin with a letter, and have at most 40 lower-case letters, digits and hyphens" }}
{{- end }}

{{- if gt (int .Values.readReplicas.minReplicas) (int .Values.readReplicas.maxReplicas) }}
{{- fail "readReplicas.minReplicas must not be above readReplicas.maxReplicas" }}
{{- end }}

{{- if and .Values.readReplicas.enabled (not (dig "requests" "cpu" "" .Values.readReplicas.resources)) }}
{{- fail "readReplicas.resources.requests.cpu is needed, because the autoscaler compares the load with it" }}
{{- end }}

{{- range $name := list "backup" "restore" }}
{{- $part := get $.Values $name }}
{{- if and $part.enabled (eq (empty $part.s3) (empty $part.existingClaim)) }}
{{- fail (printf "set exactly one of %s.s3 and %s.existingClaim" $name $name) }}
{{- end }}
{{- range $key := list "s3" "s3Secret" "existingClaim" "keySecret" "unencrypted" "time" }}
{{- if and (get $part $key) (not $part.enabled) }}
{{- fail (printf "%s.%s has no effect: set %s.enabled=true, or remove the value" $name $key $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- $hasBackupKey := not (empty .Values.backup.keySecret) }}
{{- range .Values.backup.extraEnv }}
{{- if eq .name "JANGBU_BACKUP_KEY_FILE" }}
{{- $hasBackupKey = true }}
{{- end }}
{{- end }}
{{- if and $hasBackupKey .Values.backup.unencrypted }}
{{- fail "backup.unencrypted can't be combined with a key: remove that value, or backup.keySecret" }}
{{- end }}
{{- if and .Values.backup.enabled (not $hasBackupKey) (not .Values.backup.unencrypted) }}
{{- fail "a new backup location needs backup.keySecret: see \"Back up\" in docs/operating/kubernetes.md. To continue an existing unencrypted location, or to create one, set backup.unencrypted=true" }}
{{- end }}

{{- $retention := .Values.backup.retention | default dict }}
{{- if and (or $retention.keep $retention.keepDays) (not (and .Values.backup.enabled .Values.backup.schedule)) }}
{{- fail "backup.retention has no effect: set backup.enabled=true and a backup.schedule, or remove the value" }}
{{- end }}

{{- if and (.Values.maintenance).readBackup (not (and .Values.maintenance.voters .Values.backup.enabled)) }}
{{- fail "maintenance.readBackup needs maintenance.voters and backup.enabled=true: set them, or remove the value" }}
{{- end }}

{{- $consoleService := .Values.console.service | default dict }}
{{- $isConsoleExposed := ne ($consoleService.type | default "ClusterIP") "ClusterIP" }}
{{- if and (or $isConsoleExposed $consoleService.annotations) (not .Values.console.tlsSecret) }}
{{- fail "console.service has no effect: set console.tlsSecret, without which the console has no Service" }}
{{- end }}

{{- /* Helm doesn't render a subchart whose condition is false. */}}
{{- if and (hasKey .Values "enabled") (not .Values.enabled) }}
{{- fail "enabled=false has no effect: give this dependency a `condition` in the parent's Chart.yaml" }}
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

{{- range $name, $provider := .Values.oidc }}
{{- /* A node sees its callers' tokens, so those must open neither a controller nor the API server. */}}
{{- if regexMatch "-controller\\.[^.]+\\.svc$" .audience }}
{{- fail (printf "oidc.%s.audience is that with which nodes enrol: choose another, such as jangbu-payments" $name) }}
{{- end }}
{{- if or (eq .audience .issuer) (contains "kubernetes.default" .audience) }}
{{- fail (printf "oidc.%s.audience is the provider's own: choose another, such as jangbu-payments" $name) }}
{{- end }}
{{- /* A node doesn't start with a setting that can match no token (node/src/config/oidc.rs). */}}
{{- if regexMatch "/\\.well-known/|\\{tenantid\\}|microsoftonline\\.com/(common|organizations)" .issuer }}
{{- fail (printf "oidc.%s.issuer can match no token: copy the claim iss of a token" $name) }}
{{- end }}
{{- $scopeClaims := list "scope" "scp" }}
{{- $audienceClaim := .audienceClaim | default "aud" | trimPrefix "/" }}
{{- $groupsClaim := .groupsClaim | default "groups" | trimPrefix "/" }}
{{- if and (has $audienceClaim $scopeClaims) (contains " " .audience) }}
{{- fail (printf "oidc.%s.audience must be a single scope, without spaces" $name) }}
{{- end }}
{{- range $otherName, $other := omit $.Values.oidc $name }}
{{- $hasSameClaim := eq $audienceClaim ($other.audienceClaim | default "aud" | trimPrefix "/") }}
{{- if and (eq $other.issuer $provider.issuer) (eq $other.audience $provider.audience) $hasSameClaim }}
{{- fail (printf "oidc.%s and oidc.%s have the same issuer and audience: merge their rules" $name $otherName) }}
{{- end }}
{{- end }}
{{- range $key := list "jwksUrl" "caConfigMap" "audienceClaim" "subjectClaim" "groupsClaim" }}
{{- if and $provider.serviceAccounts (get $provider $key) }}
{{- fail (printf "oidc.%s.%s can't be combined with serviceAccounts" $name $key) }}
{{- end }}
{{- end }}
{{- range $index, $rule := .rules }}
{{- if eq (empty .subject) (empty .group) }}
{{- fail (printf "oidc.%s.rules[%d] needs exactly one of subject and group" $name $index) }}
{{- end }}
{{- if gt (len (.subject | default "")) 255 }}
{{- fail (printf "oidc.%s.rules[%d].subject has more than 255 bytes" $name $index) }}
{{- end }}
{{- if and (has $groupsClaim $scopeClaims) (contains " " (.group | default "")) }}
{{- fail (printf "oidc.%s.rules[%d].group must be a single scope, without spaces" $name $index) }}
{{- end }}
{{- $isServiceAccount := regexMatch "^system:serviceaccount:[a-z0-9-]+:[a-z0-9.-]+$" (.subject | default "") }}
{{- if and $provider.serviceAccounts (not $isServiceAccount) }}
{{- fail (printf "oidc.%s.rules[%d] needs the subject system:serviceaccount:NAMESPACE:NAME" $name $index) }}
{{- end }}
{{- end }}
{{- end }}

{{- if .Values.console.names }}
{{- fail "console.names was removed, because ledgers are now declared in the cluster: save its text to a file, convert it with `jangbu ledger from-names FILE`, and remove the value" }}
{{- end }}

{{- with .Values.console.signIn }}
{{- if or .provider .clientId .redirectUrl .secret .scopes }}
{{- $provider := get $.Values.oidc .provider | default dict }}
{{- if or (empty $provider) $provider.serviceAccounts }}
{{- fail "console.signIn.provider must name an entry of oidc, other than that for service accounts" }}
{{- end }}
{{- if not (and .clientId .redirectUrl) }}
{{- fail "the sign-in needs console.signIn.clientId and console.signIn.redirectUrl" }}
{{- end }}
{{- if and (eq .token "id") (ne .clientId $provider.audience) }}
{{- fail (printf "console.signIn.clientId must equal oidc.%s.audience, unless console.signIn.token is access" .provider) }}
{{- end }}
{{- end }}
{{- end }}

{{- $lifetimeSeconds := int64 (include "jangbu.lifetimeSeconds" .) }}
{{- if or (lt $lifetimeSeconds 60) (gt $lifetimeSeconds (mul 3650 86400)) }}
{{- fail "certificates.lifetime must be between 1m and 3650d" }}
{{- end }}
