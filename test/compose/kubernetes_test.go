//go:build docker

package compose

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// podEnvironment returns the environment of a pod of deploy/kubernetes/lockd.yaml, as Kubernetes
// expands it.
func podEnvironment(t *testing.T, pod string) (environment []string) {
	t.Helper()
	var set struct {
		Spec struct {
			Template struct {
				Spec struct {
					Containers []struct {
						Env []struct {
							Name, Value string
							ValueFrom   struct {
								FieldRef struct {
									FieldPath string `yaml:"fieldPath"`
								} `yaml:"fieldRef"`
							} `yaml:"valueFrom"`
						}
					}
				}
			}
		}
	}
	manifest, err := os.ReadFile("../../deploy/kubernetes/lockd.yaml")
	if err != nil {
		t.Fatal(err)
	}
	if err := yaml.Unmarshal(manifest, &set); err != nil { // reads the first document
		t.Fatal(err)
	}
	fields := map[string]string{"metadata.name": pod, "metadata.namespace": "default", "": ""}
	var expanded []string
	for _, v := range set.Spec.Template.Spec.Containers[0].Env {
		field, known := fields[v.ValueFrom.FieldRef.FieldPath]
		if !known {
			t.Fatalf("%s has an unknown source", v.Name)
		}
		value := strings.NewReplacer(expanded...).Replace(v.Value) + field
		expanded = append(expanded, "$("+v.Name+")", value)
		environment = append(environment, "--env", v.Name+"="+value)
	}
	return environment
}

// kubectlStandIn is a shell function for the manual's kubectl commands. It keeps each Secret as a directory under
// secrets, and passes "exec" to Docker. $root is the root of the repository.
const kubectlStandIn = `kubectl() {
  case "$1 $2 $3" in
  "create secret generic")
    grep -qE "(secretName|name): $4," "$root"/deploy/kubernetes/*
    mkdir -p "secrets/$4"
    for source in "${@:5}"; do
      value=${source#*=}
      case $source in
      --from-file=*) find "$value" -type f -exec cp -t "secrets/$4" {} + ;;
      --from-literal=*) printf %s "${value#*=}" >"secrets/$4/${value%%=*}" ;;
      *) false ;;
      esac
    done ;;
  "apply -f "*) [ $# = 3 ] && grep -q "^kind: " "$root/$3" ;;
  "exec "*" --") docker exec "$2" "${@:4}" ;;
  *) false ;;
  esac
}
`

var pods = []string{"lockd-0", "lockd-1", "lockd-2"}

// startPod runs a pod on its volume under dir. First it does to the volume what the kubelet does for fsGroup, at worst.
func startPod(t *testing.T, dir, pod string) {
	t.Helper()
	volume := filepath.Join(dir, pod)
	const fsGroup = `mkdir -p "$1"; chgrp -R 65532 "$1"; chmod -R ug+rwX "$1"; find "$1" -type d -exec chmod g+s {} +`
	run(t, "bash", "-ec", fsGroup, "bash", volume)
	run(t, "docker", slices.Concat([]string{
		"run", "--detach", "--name", pod, "--hostname", pod, "--network", project,
		"--network-alias", pod + ".lockd-nodes", "--volume", volume + ":/data", "--tmpfs", "/tmp",
		"--read-only", "--user", "65532:65532", "--cap-drop", "ALL", "--publish", "127.0.0.1::8080",
		"--volume", filepath.Join(dir, "secrets", "lockd-certificates") + ":/certificates:ro",
	}, podEnvironment(t, pod), []string{lockdImage})...)
}

func deletePods(t *testing.T, names ...string) {
	t.Helper()
	run(t, "docker", append([]string{"stop"}, names...)...)
	run(t, "docker", append([]string{"rm"}, names...)...)
}

func awaitPods(t *testing.T) {
	t.Helper()
	proc.Eventually(t, patience, "docker reports healthy nodes", func() bool {
		const format = "{{.State.Status}},{{.State.Health.Status}}"
		states := run(t, "docker", append([]string{"inspect", "--format", format}, pods...)...)
		if strings.Contains(states, "exited") {
			t.Fatalf("a pod has exited:\n%s", states)
		}
		return strings.Count(states, ",healthy") == len(pods)
	})
}

// scrapePod reads the metrics of a pod with the settings of deploy/kubernetes/podmonitor.yaml.
func scrapePod(t *testing.T, dir, pod string) string {
	t.Helper()
	type secretKey struct{ Name, Key string }
	var monitor struct {
		Spec struct {
			Endpoints []struct {
				Port, Scheme  string
				Authorization struct{ Credentials secretKey }
				TLS           struct {
					ServerName string `yaml:"serverName"`
					CA         struct{ Secret secretKey }
				} `yaml:"tlsConfig"`
			} `yaml:"podMetricsEndpoints"`
		}
	}
	if err := yaml.Unmarshal([]byte(manual.Read(t, "deploy/kubernetes/podmonitor.yaml")), &monitor); err != nil {
		t.Fatal(err)
	}
	if endpoints := monitor.Spec.Endpoints; len(endpoints) != 1 || endpoints[0].Port != "rest" {
		t.Fatalf("each pod must be scraped once, at its port rest: %+v", endpoints)
	}
	e := monitor.Spec.Endpoints[0]
	file := func(s secretKey) string { return filepath.Join(dir, "secrets", s.Name, s.Key) }
	return run(t, "curl", "-fsS", "--noproxy", "*", "--connect-to", "::"+run(t, "docker", "port", pod, "8080"),
		"--cacert", file(e.TLS.CA.Secret), "--oauth2-bearer", run(t, "cat", file(e.Authorization.Credentials)),
		e.Scheme+"://"+e.TLS.ServerName+":8080/metrics")
}

// There is no Kubernetes on CI. Docker runs the pods with the same environment, names, user and
// certificates, which the commands of docs/install.md make.
func TestPodsOfKubernetes(t *testing.T) {
	buildLockdImage(t)
	blocks := manual.Blocks(t, "docs/install.md", "Kubernetes")
	certificates, deploy, tokens, monitor := blocks[0], blocks[1], blocks[2], blocks[3]
	dir := t.TempDir()
	follow := func(b *manual.Block) string {
		t.Helper()
		return run(t, "bash", "-ec", kubectlStandIn+"root=$PWD; cd "+dir+"\n"+b.Text())
	}
	follow(certificates)
	follow(deploy)
	run(t, "chmod", "-R", "a+rX", dir)

	run(t, "docker", "network", "create", project)
	t.Cleanup(func() { run(t, "docker", "network", "rm", project) })
	for _, pod := range pods {
		startPod(t, dir, pod)
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(run(t, "docker", "logs", "--tail", "40", pod))
			}
			run(t, "docker", "rm", "--force", pod)
		})
	}
	awaitPods(t)
	if token := follow(tokens); !strings.Contains(token, "lockd_") {
		t.Errorf("no token in %q", token)
	}
	follow(monitor)
	run(t, "docker", "exec", "lockd-0", "/lockd", "acquire", "--ttl", "1h", "--owner", "survivor", "jobs/nightly")

	for _, pod := range slices.Backward(pods) { // a rolling update
		deletePods(t, pod)
		startPod(t, dir, pod)
		awaitPods(t)
	}
	deletePods(t, pods...)
	for _, pod := range slices.Backward(pods) { // in this order, pods get each other's addresses
		startPod(t, dir, pod)
	}
	awaitPods(t)

	status := run(t, "docker", "exec", "lockd-0", "/lockd", "status", "jobs/nightly")
	if !strings.Contains(status, "survivor") {
		t.Errorf("the lock was lost: %s", status)
	}
	for _, name := range []string{"lockd", "lockd.default", "lockd.default.svc", "lockd.default.svc.cluster.local"} {
		run(t, "curl", "-fsS", "--noproxy", "*", "--connect-to", "::"+run(t, "docker", "port", "lockd-0", "8080"),
			"--cacert", filepath.Join(dir, "certificates", "ca.crt"),
			"--oauth2-bearer", run(t, "cat", filepath.Join(dir, "secrets", "lockd-metrics", "token")),
			"https://"+name+":8080/metrics")
	}
	for _, pod := range pods {
		if want := fmt.Sprintf("lockd_node_info{node=%q} 1", pod); !strings.Contains(scrapePod(t, dir, pod), want) {
			t.Errorf("no %s in the metrics of %s", want, pod)
		}
	}
}
