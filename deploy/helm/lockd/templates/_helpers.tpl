{{/*
Argo CD renders the chart at each sync, so the same values must always give the same text. No template may use the time,
randomness, the cluster's objects, or a hook.
*/}}

{{- define "lockd.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "lockd.containerSecurity" -}}
allowPrivilegeEscalation: false
capabilities: {drop: [ALL]}
{{- end }}

{{/* The fields that the pods of the nodes and of the backup share. */}}
{{- define "lockd.podSpec" -}}
enableServiceLinks: false # their variables begin with LOCKD_, and look like settings
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $field := list "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with get $.Values $field }}
{{ $field }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The name of the issuer by which the backup logs in. */}}
{{- define "lockd.backupIssuer" -}}
{{- $names := list }}
{{- range $name, $issuer := .Values.access.issuers }}
{{- if $issuer.kubernetes }}{{ $names = append $names $name }}{{ end }}
{{- end }}
{{- first $names | required "the backup logs in with its service account, so access.issuers needs an issuer such as \"k8s: {kubernetes: true, audience: lockd}\"" }}
{{- end }}

{{/*
The access file: the values, and what the chart's own clients need. Those clients never cause a file by themselves,
because it would replace the rules that the cluster stores, and cost their holders their locks.
*/}}
{{- define "lockd.access" -}}
{{- $access := deepCopy .Values.access }}
{{- if .Values.backup.enabled }}
{{- $name := printf "%s:system:serviceaccount:%s:lockd-backup" (include "lockd.backupIssuer" .) .Release.Namespace }}
{{- $_ := set $access.allow $name (append (get $access.allow $name | default list) "backup" | uniq) }}
{{- end }}
{{- if and .Values.podMonitor.enabled (not .Values.podMonitor.storedTokenSecret) }}
{{- if not $access }}
{{- fail "podMonitor needs an access token: declare access, or set podMonitor.storedTokenSecret" }}
{{- end }}
{{- $token := dict "rules" (list "metrics") "secret_files" (list "/etc/lockd/tokens/prometheus") }}
{{- $_ := set $access "tokens" (merge ($access.tokens | default dict) (dict "prometheus" $token)) }}
{{- end }}
{{- with $access }}{{ toYaml . }}{{ end }}
{{- end }}
