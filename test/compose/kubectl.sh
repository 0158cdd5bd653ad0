# shellcheck shell=bash
# Stands in for the manual's kubectl and helm commands, with Docker. $root is the root of the repository.
#
# The working directory has each Secret and ConfigMap as a directory under secrets or configmaps, each volume as
# data-POD, and each pod's zone as POD.zone. The file objects has what helm has applied, as lines of JSON, which the
# program helmtemplate renders from the real chart.

object() { jq -e --arg kind "$1" 'select(.kind == $kind)' objects; }

# pod_arguments prints the arguments of "docker create" for a pod's variables and mounts, one on each line.
pod_arguments() { # pod
  touch "$1.zone" # a missing label sets an empty variable
  object StatefulSet | jq -er --arg pod "$1" --arg dir "$PWD" --rawfile zone "$1.zone" \
    --argjson config "$(object ConfigMap)" '
    {
      "metadata.name": $pod,
      "metadata.namespace": "default",
      "metadata.labels[\u0027topology.kubernetes.io/zone\u0027]": $zone
    } as $fields
    | .spec.template.spec as $spec
    | (
      reduce $spec.containers[0].env[] as $variable ({}; . as $earlier | .[$variable.name] = ($variable
        | if .value then .value | gsub("\\$\\((?<name>\\w+)\\)"; $earlier[.name])
          elif .valueFrom.fieldRef then $fields[.valueFrom.fieldRef.fieldPath]
          else $config.data[.valueFrom.configMapKeyRef.key] end
        | . // error("\($variable.name) has an unknown source")))
      | to_entries[] | "--env=\(.key)=\(.value)"
    ), (
      $spec.containers[0].volumeMounts[] as $mount | $spec.volumes[] | select(.name == $mount.name)
      | if .secret then "secrets/\(.secret.secretName)" else "configmaps/\(.configMap.name)" end
      | "--volume=\($dir)/\(.):\($mount.mountPath):ro"
    )'
}

# start_pod runs a pod. First it does to the volume what the kubelet does for fsGroup, at worst. The kubelet restarts a
# container also after status 0.
start_pod() { # pod
  local lines args volume=data-$1
  mkdir -p "$volume"
  chgrp -R 65532 "$volume"
  chmod -R ug+rwX "$volume"
  find "$volume" -type d -exec chmod g+s {} +
  lines=$(pod_arguments "$1") || return
  mapfile -t args <<<"$lines"
  docker create --name "$1" --hostname "$1" --network "${network:?}" --network-alias "$1.lockd-nodes" \
    --restart always --read-only --user 65532:65532 --cap-drop ALL --publish 127.0.0.1::8080 \
    --volume "$PWD/$volume:/data" "${args[@]}" "${image:?}"
  docker start "$1"
}

has_pod() { docker container inspect "$1" >/dev/null 2>&1; }

delete_pod() { docker stop "$1" && docker rm "$1"; }

# store writes a key of a Secret or ConfigMap from standard input. Like the kubelet, it replaces the file in one step.
store() { # directory, key
  mkdir -p "$1" && cat >new-key && chmod a+rX "$1" new-key && mv new-key "$1/$2"
}

# create makes a Secret or ConfigMap. Docker may have made its directory already, for an optional volume.
create() { # directory, sources
  local source value
  [ -z "$(ls -A "$1" 2>/dev/null)" ] || return
  for source in "${@:2}"; do
    value=${source#*=}
    case $source in
    --from-file=*=*) store "$1" "${value%%=*}" <"${value#*=}" || return ;;
    --from-literal=*) printf %s "${value#*=}" | store "$1" "${value%%=*}" || return ;;
    *) return 1 ;;
    esac
  done
}

# delete_objects also does what the StatefulSet does: it replaces the pods.
delete_objects() {
  local object
  for object; do
    case $object in pod/*) delete_pod "${object#pod/}" || return ;; esac
  done
  for object; do
    case $object in
    pvc/data-*) ! has_pod "${object#pvc/data-}" && rm -r "${object#pvc/}" || return ;;
    pod/*) ;;
    *) return 1 ;;
    esac
  done
  reconcile
}

# delete_by_label deletes all volumes and pods. A StatefulSet gives its claims the labels of its selector.
delete_by_label() { # key=value
  local volumes=(data-*) pods
  mapfile -t pods < <(list_pods)
  object StatefulSet | jq -e --arg key "${1%=*}" --arg value "${1#*=}" '.spec.selector.matchLabels[$key] == $value' &&
    delete_objects "${volumes[@]/#/pvc/}" "${pods[@]/#/pod/}"
}

list_pods() {
  local pod
  for pod in lockd-{0..4}; do
    if has_pod "$pod"; then echo "$pod"; fi
  done
}

# reconcile gives the StatefulSet its number of pods. It does not roll out a changed template.
reconcile() {
  local i replicas
  replicas=$(object StatefulSet | jq .spec.replicas)
  for i in {0..4}; do
    if [ "$i" -ge "$replicas" ] && has_pod "lockd-$i"; then
      delete_pod "lockd-$i" || return
    elif [ "$i" -lt "$replicas" ] && ! has_pod "lockd-$i"; then
      start_pod "lockd-$i" || return
    fi
  done
}

await_rollout() {
  local pod
  for pod in $(list_pods); do
    until docker exec "$pod" /lockd health; do sleep 0.1; done
  done
}

render() { ./helmtemplate "${@:2}" "${root:?}/$1"; } # chart, flags

# apply_objects reads the output of render, which is empty after an error.
apply_objects() {
  local key
  cat >new-objects && [ -s new-objects ] && mv new-objects objects || return
  for key in $(object ConfigMap | jq -r '.data | keys[]'); do
    object ConfigMap | jq -j --arg key "$key" '.data[$key]' | store configmaps/lockd "$key"
  done
  reconcile
}

helm() {
  case "$*" in
  "template lockd "*) render "${@:3}" ;;
  "install lockd "*" --wait") [ ! -e objects ] && render "${@:3:$#-3}" | apply_objects && await_rollout ;;
  "install lockd "*" --take-ownership") render "${@:3:$#-3}" | apply_objects ;;
  "upgrade lockd "*) [ -e objects ] && render "${@:3}" | apply_objects ;;
  *) false ;;
  esac
}

kubectl() {
  case "$*" in
  "create secret tls $4 --key $6 --cert $8")
    create "secrets/$4" "--from-file=tls.key=$6" "--from-file=tls.crt=$8"
    ;;
  "create secret generic "*) create "secrets/$4" "${@:5}" ;;
  "create configmap $3 --namespace "*) create "configmaps/$3" "${@:6}" ;;
  'get configmap lockd -o jsonpath={.data.lockd\.yaml}') cat configmaps/lockd/lockd.yaml ;;
  "apply -f -" | "apply --server-side --field-manager helm --force-conflicts -f -") apply_objects ;;
  "exec -i $3 -- "*) docker exec -i "$3" "${@:5}" ;;
  "exec $2 -- "*) docker exec "$2" "${@:4}" ;;
  "delete pvc,pod -l $4 --now") delete_by_label "$4" ;;
  "delete "*) delete_objects "${@:2}" ;;
  "rollout status statefulset lockd") await_rollout ;;
  "patch statefulset lockd -p "*) jq -e .spec.updateStrategy.type <<<"$5" ;;
  # Each machine has the name of its pod.
  "taint node $3 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute") delete_objects "pod/$3" ;;
  *) false ;;
  esac
}
