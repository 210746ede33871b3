{{/* A container's access to a backup location. The argument of each template is the value `backup` or `restore`. */}}

{{- define "jangbu.backup.location" -}}
{{ .s3 | default (printf "/backup/%s" .directory) }}
{{- end }}

{{- define "jangbu.backup.envFrom" -}}
{{- with .s3Secret }}
envFrom:
  - secretRef: { name: {{ quote . }} }
{{- end }}
{{- end }}

{{- define "jangbu.backup.env" -}}
{{- if .keySecret }}
- { name: JANGBU_BACKUP_KEY_FILE, value: /etc/jangbu-backup/backup.key }
{{- end }}
{{- if .unencrypted }}
- { name: JANGBU_BACKUP_UNENCRYPTED, value: "true" }
{{- end }}
{{- end }}

{{- define "jangbu.backup.mounts" -}}
{{- if .existingClaim }}
- { name: backup, mountPath: /backup }
{{- end }}
{{- if .s3Secret }}
- { name: s3, mountPath: /etc/jangbu-s3, readOnly: true }
{{- end }}
{{- if .keySecret }}
- { name: backup-key, mountPath: /etc/jangbu-backup, readOnly: true }
{{- end }}
{{- end }}

{{- define "jangbu.backup.volumes" -}}
{{- with .existingClaim }}
- name: backup
  persistentVolumeClaim: { claimName: {{ quote . }} }
{{- end }}
{{- with .s3Secret }}
- name: s3
  secret: { secretName: {{ quote . }}, defaultMode: 0440 }
{{- end }}
{{- with .keySecret }}
- name: backup-key
  secret: { secretName: {{ quote . }}, defaultMode: 0440 }
{{- end }}
{{- end }}
