# What can change without replacing the pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
data:
  {{- $nodes := list }}
  {{- range until (int .Values.replicas) }}
  {{- $nodes = append $nodes (printf "lockd-%d=lockd-%d.lockd-nodes:7080" . .) }}
  {{- end }}
  # Every pod, so that neither a new cluster nor a restore begins beside a pod that still has data.
  LOCKD_CLUSTER: {{ join "," $nodes }}
  lockd.yaml: |
    # A waiting node rereads create-until from this file.
    {{- with .Values.createUntil }}
    create-until: {{ . }}
    {{- end }}
  {{- with include "lockd.access" . }}
  access.yaml: | {{- nindent 4 . }}
  {{- end }}
