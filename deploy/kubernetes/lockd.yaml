# Three nodes that ask every caller for a token. They need a Secret with their certificates first:
# docs/kubernetes.md has the commands.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
spec:
  serviceName: lockd-nodes
  replicas: 3 # as many as LOCKD_CLUSTER has below; before you lower it, remove the nodes as in docs/kubernetes.md
  podManagementPolicy: Parallel # no node is ready alone, and the first start needs all of them
  # A new pod is ready as soon as it reaches one peer, but the other may have its old address in a DNS cache for 30 s.
  # If the next pod stopped before that, the cluster would have no majority.
  minReadySeconds: 35
  selector:
    matchLabels: {app.kubernetes.io/name: lockd}
  template:
    metadata:
      labels: {app.kubernetes.io/name: lockd}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 50 # the pause of preStop, and at most 10 s for the shutdown
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway # DoNotSchedule would exclude machines without a zone
          labelSelector:
            matchLabels: {app.kubernetes.io/name: lockd}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: # two nodes that fail together are a majority
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: lockd}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch # leaves the private files of the node alone
        seccompProfile: {type: RuntimeDefault}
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
            - {name: LOCKD_DATA_DIR, value: /data/lockd}
            - {name: LOCKD_LISTEN, value: ":8080"}
            - {name: LOCKD_PEER_LISTEN, value: ":7080"}
            - name: LOCKD_CLUSTER
              valueFrom: {configMapKeyRef: {name: lockd, key: LOCKD_CLUSTER}}
            - {name: LOCKD_REJOIN_IF_EMPTY, value: "true"} # a pod with an empty volume takes its name back
            - {name: LOCKD_ADVERTISE_LISTEN, value: "$(LOCKD_NAME).lockd-nodes.$(NAMESPACE).svc:8080"}
            - name: LOCKD_ALLOWED_HOSTS
              value: lockd,lockd.$(NAMESPACE),lockd.$(NAMESPACE).svc,lockd.$(NAMESPACE).svc.cluster.local
            - {name: LOCKD_SECURE, value: "true"}
            - {name: LOCKD_PEER_CERT, value: /certificates/$(LOCKD_NAME).crt}
            - {name: LOCKD_PEER_KEY, value: /certificates/$(LOCKD_NAME).key}
            - {name: LOCKD_PEER_CA, value: /certificates/ca.crt}
            - {name: LOCKD_TLS_CERT, value: /certificates/$(LOCKD_NAME).crt}
            - {name: LOCKD_TLS_KEY, value: /certificates/$(LOCKD_NAME).key}
            # For "kubectl exec lockd-0 -- /lockd cluster status":
            - {name: LOCKD_ADDR, value: "https://127.0.0.1:8080"}
            - {name: LOCKD_CACERT, value: /certificates/ca.crt}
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
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certificates, mountPath: /certificates, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: certificates
          secret: {secretName: lockd-certificates, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
---
# Every pod of the StatefulSet. restore.yaml needs the same list, and a change here restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
data:
  LOCKD_CLUSTER: lockd-0=lockd-0.lockd-nodes:7080,lockd-1=lockd-1.lockd-nodes:7080,lockd-2=lockd-2.lockd-nodes:7080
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
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lockd
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: lockd}
