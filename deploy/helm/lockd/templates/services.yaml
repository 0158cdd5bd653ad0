# The addresses of the nodes, for each other.
apiVersion: v1
kind: Service
metadata:
  name: lockd-nodes
  labels: {app.kubernetes.io/name: lockd}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes need each other to become ready
  selector: {app.kubernetes.io/name: lockd}
  ports:
    - {name: rest, port: 8080}
    - {name: peers, port: 7080}
---
# The address for clients, https://lockd.NAMESPACE.svc:8080.
apiVersion: v1
kind: Service
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
spec:
  selector: {app.kubernetes.io/name: lockd}
  ports:
    - {name: rest, port: 8080}
