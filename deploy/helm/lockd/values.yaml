# docs/kubernetes.md has the steps. The objects have fixed names, so a namespace has room for one cluster.

image:
  repository: lockd # such as registry.example.com/lockd
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of pods. Raise it to grow the cluster. Before you lower it, remove the nodes as in docs/kubernetes.md.
replicas: 3

# Empty pods create a cluster only until this time in UTC, such as 2027-01-08T17:00:00Z, and otherwise wait. A date
# alone means the end of that day. A time that is more than a day ahead permits nothing.
createUntil: ""

# The CA with which the nodes sign their certificates. Whoever can read its key can act as a node.
ca:
  secretName: lockd-ca # a Secret of the type kubernetes.io/tls
  certManager: false # lets cert-manager create that Secret, with a CA that lasts ten years and keeps its key

# Who may do what: the content of the nodes' access file, with issuers, allow and tokens. It replaces the issuers and
# the rules of names that the cluster stores. While it is empty, those stay in force.
#
# Each key of the optional Secret lockd-tokens is a file in /etc/lockd/tokens, which secret_files can name.
access: {}

# DNS names for the nodes' certificates besides those of the Service lockd, such as that of a load balancer.
allowedHosts: []

# Further settings from docs/configuration.md, such as "metrics-locks: [services/leader]". A change replaces the pods.
settings: {}

# Kubernetes refuses to change these for an existing StatefulSet.
storage:
  size: 10Gi
  className: "" # default: the cluster's default class

resources: # a node derives its limits for locks from the limit of memory
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 1Gi}

# Two nodes that fail together can be a majority, so turn this off only to try lockd on fewer machines.
onePodPerMachine: true
nodeSelector: {}
nodeAffinity: {}
tolerations: []
priorityClassName: ""
# Each node reads its zone from its pod's label topology.kubernetes.io/zone. Kubernetes copies that label from the
# machine since version 1.35. Version 1.34 does so only with the feature gate PodTopologyLabelsAdmission.
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway # DoNotSchedule would exclude machines without a zone
    labelSelector:
      matchLabels: {app.kubernetes.io/name: lockd}

podLabels: {}
podAnnotations: {}
podSecurityContext: # also of the backup's pods
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch # leaves the private files of the node alone
  seccompProfile: {type: RuntimeDefault}

# The longest time for which your DNS caches keep a pod's old address. A rollout or a drain waits longer than this
# before it stops the next pod, because the cluster would otherwise lose its majority.
dnsCacheSeconds: 30

# Makes the Prometheus Operator scrape the pods. The chart declares the access token "prometheus" for that. Its secret
# is the key prometheus of the Secret lockd-tokens, which must exist first.
podMonitor:
  enabled: false
  labels: {} # kube-prometheus-stack selects by "release: NAME", with the name of its own Helm release
  storedTokenSecret: "" # instead, a Secret whose key "token" is from "lockd access token prometheus metrics"

# lockd's alerts. Enable them once for each Prometheus, however many lockd clusters it scrapes.
prometheusRule:
  enabled: false
  labels: {} # as for podMonitor

# A CronJob that saves a backup in the directory /backup, and then runs your container to store it elsewhere. It logs in
# with its service account, lockd-backup, so access needs an issuer with "kubernetes: true". The chart adds the rule.
backup:
  enabled: false
  schedule: "30 4 * * *"
  timeZone: Etc/UTC
  upload: {} # a container without a name: image, command, args, env, volumeMounts and so on
  volumes: [] # for upload's own volumeMounts
  serviceAccountAnnotations: {} # such as those that give upload a role in your cloud
  resources: # of the container that saves the backup
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}
