# "make docs" generates this file from deploy/helm/lockd.
#
# What can change without replacing the pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
data:
  # Every pod, so that neither a new cluster nor a restore begins beside a pod that still has data.
  LOCKD_CLUSTER: lockd-0=lockd-0.lockd-nodes:7080,lockd-1=lockd-1.lockd-nodes:7080,lockd-2=lockd-2.lockd-nodes:7080
  lockd.yaml: |
    # A waiting node rereads create-until from this file.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: lockd}
---
# It needs no role: every service account may read the public keys with which Kubernetes signs its JWTs.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
---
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
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
spec:
  serviceName: lockd-nodes
  replicas: 3 # before you lower it, remove the nodes as in docs/kubernetes.md
  podManagementPolicy: Parallel # no node is ready alone, and the first start needs all of them
  # A new pod is ready as soon as it reaches one peer, but the other may still have its old address in a DNS cache.
  # If the next pod stopped before that has expired, the cluster would have no majority.
  minReadySeconds: 35
  selector:
    matchLabels: {app.kubernetes.io/name: lockd}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lockd
    spec:
      enableServiceLinks: false # their variables begin with LOCKD_, and look like settings
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: lockd
      automountServiceAccountToken: true # with it, a node fetches the keys of an issuer with "kubernetes: true"
      terminationGracePeriodSeconds: 50 # the pause of preStop, and at most 10 s for the shutdown
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/name: lockd
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: # two nodes that fail together are a majority
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: lockd}
      containers:
        - name: lockd
          image: lockd:v0.13.0-dev
          imagePullPolicy: IfNotPresent
          env:
            - name: LOCKD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: LOCKD_ZONE # Kubernetes 1.35 copies the label from the machine; without it, the node has no zone
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - {name: LOCKD_CONFIG, value: /etc/lockd/config/lockd.yaml}
            - {name: LOCKD_DATA_DIR, value: /data/lockd}
            - {name: LOCKD_LISTEN, value: ":8080"}
            - {name: LOCKD_PEER_LISTEN, value: ":7080"}
            - name: LOCKD_CLUSTER
              valueFrom: {configMapKeyRef: {name: lockd, key: LOCKD_CLUSTER}}
            - {name: LOCKD_REJOIN_IF_EMPTY, value: "true"} # a pod with an empty volume takes its name back
            - {name: LOCKD_ADVERTISE_PEER, value: "$(LOCKD_NAME).lockd-nodes:7080"}
            - {name: LOCKD_ADVERTISE_LISTEN, value: "$(LOCKD_NAME).lockd-nodes.$(NAMESPACE).svc:8080"}
            - name: LOCKD_ALLOWED_HOSTS
              value: lockd,lockd.$(NAMESPACE),lockd.$(NAMESPACE).svc,lockd.$(NAMESPACE).svc.cluster.local
            - {name: LOCKD_SECURE, value: "true"}
            - {name: LOCKD_PEER_CA, value: /etc/lockd/ca/tls.crt}
            - {name: LOCKD_PEER_CA_KEY, value: /etc/lockd/ca/tls.key}
            # For "kubectl exec lockd-0 -- /lockd cluster status":
            - {name: LOCKD_ADDR, value: "https://127.0.0.1:8080"}
            - {name: LOCKD_CACERT, value: /etc/lockd/ca/tls.crt}
          ports:
            - {name: rest, containerPort: 8080}
            - {name: peers, containerPort: 7080}
          lifecycle:
            # The node keeps serving until the Service has stopped sending new connections, and until DNS caches know
            # the pod that was replaced before it. Evictions ignore minReadySeconds, and so does a Parallel StatefulSet
            # before Kubernetes 1.34.
            preStop:
              sleep: {seconds: 35} # needs Kubernetes 1.30
          # A node serves no HTTP while it loads its data, or waits to be admitted. A restart does not harm it, but the
          # kubelet delays that by up to 5 minutes unless the container has run for 10.
          startupProbe:
            httpGet: {path: /healthz, port: rest, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 450
          livenessProbe:
            httpGet: {path: /healthz, port: rest, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # a new node is ready when it has its replicas and votes, however long that takes
            httpGet: {path: /readyz, port: rest, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
          volumeMounts: # without subPath, whose files get no updates
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/lockd/config, readOnly: true}
            - {name: ca, mountPath: /etc/lockd/ca, readOnly: true}
            - {name: tokens, mountPath: /etc/lockd/tokens, readOnly: true}
      volumes:
        - name: config
          configMap: {name: lockd}
        - name: ca
          secret: {secretName: "lockd-ca", defaultMode: 0440}
        - name: tokens # the secrets of declared access tokens
          secret: {secretName: lockd-tokens, optional: true, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
