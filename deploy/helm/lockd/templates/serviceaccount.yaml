# It needs no role: every service account may read the public keys with which Kubernetes signs its JWTs.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
