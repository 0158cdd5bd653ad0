{{- /*
A change of the pod template replaces the pods, and that rollout stops at the first pod that is not ready, as a waiting
one is. So the number of pods, createUntil and the content of access are in the ConfigMap.
*/ -}}
{{- $dnsPause := add .Values.dnsCacheSeconds 5 -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
spec:
  serviceName: lockd-nodes
  replicas: {{ int .Values.replicas }} # before you lower it, remove the nodes as in docs/kubernetes.md
  podManagementPolicy: Parallel # no node is ready alone, and the first start needs all of them
  # A new pod is ready as soon as it reaches one peer, but the other may still have its old address in a DNS cache.
  # If the next pod stopped before that has expired, the cluster would have no majority.
  minReadySeconds: {{ $dnsPause }}
  selector:
    matchLabels: {app.kubernetes.io/name: lockd}
  template:
    metadata:
      labels: {{- merge (dict "app.kubernetes.io/name" "lockd") .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "lockd.podSpec" . | nindent 6 }}
      serviceAccountName: lockd
      automountServiceAccountToken: true # with it, a node fetches the keys of an issuer with "kubernetes: true"
      terminationGracePeriodSeconds: {{ add $dnsPause 15 }} # the pause of preStop, and at most 10 s for the shutdown
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if or .Values.nodeAffinity .Values.onePodPerMachine }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity: {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- if .Values.onePodPerMachine }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: # two nodes that fail together are a majority
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: lockd}
        {{- end }}
      {{- end }}
      containers:
        - name: lockd
          image: {{ include "lockd.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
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
                {{- range .Values.allowedHosts }},{{ . }}{{ end }}
            - {name: LOCKD_SECURE, value: "true"}
            - {name: LOCKD_PEER_CA, value: /etc/lockd/ca/tls.crt}
            - {name: LOCKD_PEER_CA_KEY, value: /etc/lockd/ca/tls.key}
            {{- /* A node learns only at its start that it has an access file, so the first one must replace the pods. */}}
            {{- if .Values.access }}
            - {name: LOCKD_ACCESS_FILE, value: /etc/lockd/config/access.yaml}
            {{- end }}
            {{- range $name, $value := .Values.settings }}
            {{- if kindIs "slice" $value }}{{ $value = join "," $value }}{{ end }}
            {{- if not (kindIs "string" $value) }}{{ $value = toJson $value }}{{ end }}
            - {name: LOCKD_{{ upper $name | replace "-" "_" }}, value: {{ replace "$" "$$" $value | quote }}}
            {{- end }}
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
              sleep: {seconds: {{ $dnsPause }}} # needs Kubernetes 1.30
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
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "lockd.containerSecurity" . | nindent 12 }}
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
          secret: {secretName: {{ quote .Values.ca.secretName }}, defaultMode: 0440}
        - name: tokens # the secrets of declared access tokens
          secret: {secretName: lockd-tokens, optional: true, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size }}}}
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
