{{- if .Values.prometheusRule.enabled -}}
# Apply this once for each Prometheus, however many lockd clusters that scrapes: a second copy would record the same
# time series. docs/kubernetes.md names the label that Prometheus may select it by.
#
# An AlertmanagerConfig gets only the alerts of its own namespace. So alerts take that label from their job, which
# the PodMonitor names NAMESPACE/lockd. LockdHoldersDie and the alerts of single jobs keep lockd's namespace.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: lockd
  labels: {{- merge (dict "app.kubernetes.io/name" "lockd") .Values.prometheusRule.labels | toYaml | nindent 4 }}
spec:
{{ regexReplaceAll "(?m)^(.)" (.Files.Get "files/rules.yml") "  ${1}" }}
{{- end }}
