# shellcheck shell=bash
# Stands in for the manual's kubectl commands, with Docker. $root is the root of the repository. The working directory
# has each Secret as a directory under secrets, each volume as data-POD, and the arguments of each pod as POD.args.
# The directory manifest has those arguments and the number of replicas as they will be after "kubectl apply -k".

# start_pod runs a pod. First it does to the volume what the kubelet does for fsGroup, at worst.
start_pod() { # pod, volume, further arguments of docker create
  local args
  mkdir -p "$2"
  chgrp -R 65532 "$2"
  chmod -R ug+rwX "$2"
  find "$2" -type d -exec chmod g+s {} +
  mapfile -t args <"$1.args"
  docker create --name "$1" --volume "$PWD/$2:/data" "${@:3}" "${args[@]}" # with -i, this is stdinOnce
  docker start "$1"
}

start_node() { start_pod "$1" "data-$1" --restart always; } # the kubelet restarts it also after status 0

has_pod() { docker container inspect "$1" >/dev/null 2>&1; }

delete_pod() { docker stop "$1" && docker rm "$1"; }

create_secret() { # name, sources
  local source value
  grep -qE "(secretName|name): $1[,}]" "${root:?}"/deploy/kubernetes/* "$root/docs/connect.md"
  mkdir -p "secrets/$1"
  for source in "${@:2}"; do
    value=${source#*=}
    case $source in
    --from-file=*=*) cp "${value#*=}" "secrets/$1/${value%%=*}" ;;
    --from-file=*) find "$value" -type f -exec cp -t "secrets/$1" {} + ;;
    --from-literal=*) printf %s "${value#*=}" >"secrets/$1/${value%%=*}" ;;
    *) return 1 ;;
    esac
  done
  chmod -R a+rX secrets
}

# apply_secret reads the arguments of create_secret, which stand for the YAML of a dry run.
apply_secret() {
  local args
  read -ra args && create_secret "${args[@]}"
}

# delete_objects also does what the StatefulSet does: it replaces a pod.
delete_objects() {
  local object
  for object; do
    case $object in pod/*) delete_pod "${object#pod/}" || return ;; esac
  done
  for object; do
    case $object in
    pvc/data-*) ! has_pod "${object#pvc/data-}" && rm -rf "${object#pvc/}" || return ;;
    pod/lockd-[0-9]) start_node "${object#pod/}" ;;
    pod/lockd-restore) ;;
    *) false ;;
    esac
  done
}

# delete_claims deletes the volumes with a label. A StatefulSet gives its claims the labels of its selector.
delete_claims() { # key=value
  local volumes=(data-*)
  grep -qF "matchLabels: {${1/=/: }}" "$root/deploy/kubernetes/lockd.yaml" && delete_objects "${volumes[@]/#/pvc/}"
}

scale() { # replicas
  local i
  echo "$1" >replicas
  for i in {0..4}; do
    if [ "$i" -ge "$1" ] && has_pod "lockd-$i"; then
      delete_pod "lockd-$i"
    elif [ "$i" -lt "$1" ] && ! has_pod "lockd-$i"; then
      start_node "lockd-$i"
    fi
  done
}

await_rollout() {
  local pod
  for pod in lockd-{0..4}; do
    while has_pod "$pod" && ! docker exec "$pod" /lockd health; do sleep 0.1; done
  done
}

kubectl() {
  case "$*" in
  "create secret generic "*" --dry-run=client -o yaml") echo "${@:4:$#-6}" ;;
  "apply -f -") apply_secret ;;
  "create secret generic "*) [ ! -e "secrets/$4" ] && create_secret "${@:4}" ;;
  "create -f deploy/kubernetes/restore.yaml") [ ! -e data-lockd-0 ] && start_pod lockd-restore data-lockd-0 -i ;;
  "apply -f "*) [ $# = 3 ] && grep -q "^kind: " "$root/$3" ;;
  "apply -k "*) [ $# = 3 ] && [ -f "$root/$3/kustomization.yaml" ] && cp manifest/*.args . &&
    scale "$(<manifest/replicas)" ;;
  "get statefulset lockd -o jsonpath={.spec.replicas}") cat replicas ;;
  "exec $2 -- "*) docker exec "$2" "${@:4}" ;;
  "delete pod/lockd-restore --ignore-not-found") ! has_pod lockd-restore || delete_pod lockd-restore ;;
  "delete pvc -l "*) [ $# = 4 ] && delete_claims "$4" ;;
  "delete "*) delete_objects "${@:2}" ;;
  "scale statefulset lockd --replicas "*) scale "$5" ;;
  "rollout status statefulset lockd") await_rollout ;;
  "patch statefulset lockd -p "*) jq -e .spec.updateStrategy.type <<<"$5" ;;
  "wait pod/lockd-restore --for condition=Ready "*) has_pod lockd-restore ;;
  "wait pod/lockd-restore --for jsonpath={.status.phase}=Succeeded") [ "$(docker wait lockd-restore)" = 0 ] ;;
  "attach -i lockd-restore") docker attach lockd-restore ;;
  *) false ;;
  esac
}
