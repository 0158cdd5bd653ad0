# Every value of the chart, with something other than its default.
image: {repository: registry.example.com/lockd, tag: "1.0", pullPolicy: Always}
imagePullSecrets: [{name: registry}]
replicas: 5
createUntil: 2027-01-08T17:00:00Z
ca: {secretName: my-ca, certManager: true}
access:
  issuers:
    ci: {url: "https://ci.example.com", audience: locks, name_claim: project, renew_by_secret: false}
    own: {kubernetes: true, audience: "https://lockd.example.com"}
  allow:
    "ci:shop/*": [lock:shop, read]
  tokens:
    cron: {rules: ["lock:jobs/*"], secret_files: [/etc/lockd/tokens/cron, /etc/lockd/tokens/cron-old]}
allowedHosts: [lockd.example.com, locks.example.com]
settings:
  log-level: debug
  max-caller-leases: 1000000
  metrics-locks: [services/leader, "costs/$(NAMESPACE)"]
  timer-slack: false
storage: {size: 1.5Ti, className: fast}
resources: {limits: {memory: 4Gi}}
onePodPerMachine: false
nodeSelector: {kubernetes.io/arch: amd64}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms: [{matchExpressions: [{key: spot, operator: DoesNotExist}]}]
tolerations: [{key: dedicated, operator: Exists}]
priorityClassName: critical
topologySpreadConstraints: [{topologyKey: rack, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}]
podLabels: {team: platform}
podAnnotations: {example.com/owner: "007"}
podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null} # OpenShift assigns them
dnsCacheSeconds: 60
podMonitor: {enabled: true, labels: {release: metrics}, storedTokenSecret: my-token}
prometheusRule: {enabled: true, labels: {release: metrics}}
backup:
  enabled: true
  schedule: "*/30 * * * *"
  timeZone: Europe/Berlin
  upload:
    image: busybox
    command: [sh, -c, "cp /backup/* /archive && find /archive -name '*.zip' -mtime +30 -delete"]
    securityContext: {readOnlyRootFilesystem: true}
    volumeMounts: [{name: archive, mountPath: /archive}]
  volumes: [{name: archive, persistentVolumeClaim: {claimName: archive}}]
  serviceAccountAnnotations: {example.com/role: backups}
  resources: {limits: {memory: 512Mi}}
