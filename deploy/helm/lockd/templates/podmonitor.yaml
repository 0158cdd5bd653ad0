{{- if .Values.podMonitor.enabled -}}
# Makes the Prometheus Operator scrape each node once. A ServiceMonitor would find each pod behind two Services, and
# double all sums.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: lockd
  labels: {{- merge (dict "app.kubernetes.io/name" "lockd") .Values.podMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: lockd}
  podMetricsEndpoints:
    - port: rest
      scheme: https
      honorLabels: true # lockd's label "namespace" is not that of Kubernetes
      authorization:
        {{- with .Values.podMonitor.storedTokenSecret }}
        credentials: {name: {{ quote . }}, key: token} # from "lockd access token prometheus metrics"
        {{- else }}
        credentials: {name: lockd-tokens, key: prometheus}
        {{- end }}
      tlsConfig:
        serverName: lockd # the certificates do not have the addresses of the pods
        ca: # the Operator gives Prometheus only this entry of the Secret, and not the CA's key
          secret: {name: {{ quote .Values.ca.secretName }}, key: tls.crt}
      relabelings:
        # A replaced pod keeps its name, but not its address.
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
        # The job keeps installations apart, and the alerts expect this form. A label "cluster" would replace
        # Prometheus's external label of that name.
        - {sourceLabels: [__meta_kubernetes_namespace], targetLabel: job, replacement: $1/lockd}
{{- end }}
