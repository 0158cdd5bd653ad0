# lockd without Helm: the chart's objects with its default values. docs/kubernetes.md has the steps.
#
# Create the Secret lockd-ca as on that page, edit this file, and run "kubectl apply -k deploy/kubernetes" wherever the
# page runs helm. Or make the same settings in a kustomization of your own that has this directory as a resource.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: default
images:
  - name: lockd
    newName: lockd # such as registry.example.com/lockd; the tag is lockd's version unless you add newTag
resources:
  - lockd.yaml
  # - podmonitor.yaml # needs the Prometheus Operator, and the Secret lockd-metrics that the file describes

# For a new cluster, uncomment the patch, and replace the time with what "TZ=UTC-1 date +%FT%TZ" prints: an hour from
# now, in UTC. If you add access-file to a running cluster, also run "kubectl rollout restart statefulset lockd".
#
# patches:
#   - patch: |
#       apiVersion: v1
#       kind: ConfigMap
#       metadata: {name: lockd}
#       data:
#         lockd.yaml: |
#           create-until: 2027-01-08T17:00:00Z
#           access-file: /etc/lockd/config/access.yaml
#         access.yaml: |
#           issuers:
#             k8s: {kubernetes: true, audience: lockd}
#           allow:
#             k8s:system:serviceaccount:reports:nightly: [lock:reports/*]

# For more pods, change replicas in the StatefulSet, and list all pods in LOCKD_CLUSTER in the ConfigMap.
