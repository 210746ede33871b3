{{- define "jangbu.console.env" -}}
- { name: JANGBU_GRPC_ENDPOINTS, value: {{ include "jangbu.endpoints" (list . 7400) | quote }} }
- { name: JANGBU_CA, value: /etc/jangbu-ca/ca.crt }
{{- end }}

{{- if .Values.console.enabled }}
{{- $tlsSecret := .Values.console.tlsSecret }}
{{- $signIn := .Values.console.signIn }}
{{- $provider := get .Values.oidc $signIn.provider | default dict }}
# The console has no credential of its own: it passes on the token of each browser.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "jangbu.metadata" (list . "console") | nindent 2 }}
spec:
  {{- include "jangbu.singleton" (list . "console") | nindent 2 }}
  template:
    metadata:
      {{- include "jangbu.podMetadata" (list . "console" dict) | nindent 6 }}
    spec:
      {{- include "jangbu.pod" . | nindent 6 }}
      {{- include "jangbu.placement" (list . "console") | indent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: console
          {{- include "jangbu.container" (list . .Values.console) | nindent 10 }}
          command:
            - jangbu
            - console
            {{- if $provider }}
            - {{ printf "--oidc-issuer=%s" $provider.issuer | quote }}
            - {{ printf "--oidc-client-id=%s" $signIn.clientId | quote }}
            - {{ printf "--oidc-redirect-url=%s" $signIn.redirectUrl | quote }}
            {{- range $signIn.scopes }}
            - {{ printf "--oidc-scope=%s" . | quote }}
            {{- end }}
            {{- if eq $signIn.token "access" }}
            - --oidc-token=access
            - {{ printf "--oidc-audience=%s" $provider.audience | quote }}
            {{- end }}
            {{- if $signIn.secret }}
            - --oidc-client-secret-file=/etc/oidc-client/client-secret
            {{- end }}
            {{- if $provider.caConfigMap }}
            - --oidc-ca=/etc/oidc-ca/ca.crt
            {{- end }}
            {{- end }}
          {{- if $tlsSecret }}
          args: [--listen, {{ include "jangbu.listen" (list . 7480) | quote }}, --listen-cert, /etc/console/tls.crt, --listen-key, /etc/console/tls.key]
          ports:
            - { name: console, containerPort: 7480 }
          readinessProbe:
            tcpSocket: { port: console }
          {{- else }}
          args: [--listen, "127.0.0.1:7480"]
          {{- end }}
          {{- include "jangbu.env" (list . "console" (include "jangbu.console.env" .)) | indent 10 }}
          volumeMounts:
            - { name: ca, mountPath: /etc/jangbu-ca, readOnly: true }
            {{- if $tlsSecret }}
            - { name: tls, mountPath: /etc/console, readOnly: true }
            {{- end }}
            {{- if $signIn.secret }}
            - { name: oidc-client, mountPath: /etc/oidc-client, readOnly: true }
            {{- end }}
            {{- if $provider.caConfigMap }}
            - { name: oidc-ca, mountPath: /etc/oidc-ca, readOnly: true }
            {{- end }}
      volumes:
        - name: ca
          configMap: { name: {{ include "jangbu.baseName" . }}-ca }
        {{- if $tlsSecret }}
        - name: tls
          secret: { secretName: {{ quote $tlsSecret }}, defaultMode: 0440 }
        {{- end }}
        {{- with $signIn.secret }}
        - name: oidc-client
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- with $provider.caConfigMap }}
        - name: oidc-ca
          configMap: { name: {{ quote . }} }
        {{- end }}
{{- if $tlsSecret }}
---
{{ include "jangbu.clientService" (list . "console" "") }}
  ports:
    - { name: https, port: 443, targetPort: console }
{{- end }}
{{- end }}
