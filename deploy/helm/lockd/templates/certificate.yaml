{{- if .Values.ca.certManager -}}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: lockd-self-signed
  labels: {app.kubernetes.io/name: lockd}
  annotations: {helm.sh/resource-policy: keep} # as long as the Certificate
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: lockd-ca
  labels: {app.kubernetes.io/name: lockd}
  # cert-manager can be set to delete a Secret with its Certificate, but clients trust this CA, and the volumes stay.
  annotations: {helm.sh/resource-policy: keep}
spec:
  secretName: {{ quote .Values.ca.secretName }}
  issuerRef: {kind: Issuer, name: lockd-self-signed}
  isCA: true
  commonName: lockd
  duration: 87600h # ten years
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Never # a renewal with a new key would lock all clients out
{{- end }}
