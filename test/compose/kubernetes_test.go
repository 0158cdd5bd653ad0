//go:build docker

package compose

import (
	"os"
	"path/filepath"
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

// kubectlStandIn is a shell function that checks the arguments of the manual's kubectl commands, and passes "exec" to
// Docker. $root is the root of the repository.
const kubectlStandIn = `kubectl() {
  case "$1 $2" in
  "create secret")
    [ $# = 5 ] && [ "$3" = generic ] && [ -f "${5#--from-file=}/ca.crt" ] &&
      grep -qw "secretName: $4" "$root/deploy/kubernetes/lockd.yaml" ;;
  "apply -f") [ $# = 3 ] && grep -q "kind: StatefulSet" "$root/$3" ;;
  "exec "*) [ "$3" = -- ] && docker exec "$2" "${@:4}" ;;
  *) false ;;
  esac
}
`

// There is no Kubernetes on CI. Docker runs the pods with the same environment, names, user and
// certificates, which the commands of docs/install.md make.
func TestPodsOfKubernetes(t *testing.T) {
	buildLockdImage(t)
	blocks := manual.Blocks(t, "docs/install.md", "Kubernetes")
	certificates, deploy, tokens := blocks[0], blocks[1], blocks[2]
	dir := t.TempDir()
	follow := func(b *manual.Block) string {
		t.Helper()
		return run(t, "bash", "-ec", kubectlStandIn+"root=$PWD; cd "+dir+"\n"+b.Text())
	}
	follow(certificates)
	run(t, "chmod", "-R", "a+rX", dir)
	follow(deploy)

	run(t, "docker", "network", "create", project)
	t.Cleanup(func() { run(t, "docker", "network", "rm", project) })
	pods := []string{"lockd-0", "lockd-1", "lockd-2"}
	for _, pod := range pods {
		args := []string{"run", "--detach", "--name", pod, "--hostname", pod, "--network", project, "--network-alias", pod + ".lockd-nodes",
			"--read-only", "--user", "65532:65532", "--cap-drop", "ALL", "--volume", filepath.Join(dir, "certificates") + ":/certificates:ro"}
		run(t, "docker", append(append(args, podEnvironment(t, pod)...), lockdImage)...)
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(run(t, "docker", "logs", "--tail", "40", pod))
			}
			run(t, "docker", "rm", "--force", "--volumes", pod)
		})
	}
	proc.Eventually(t, patience, "docker reports healthy nodes", func() bool {
		return strings.Count(run(t, "docker", "ps", "--filter", "health=healthy", "--format", "{{.Names}}"), "lockd-") == len(pods)
	})
	if token := follow(tokens); !strings.Contains(token, "lockd_") {
		t.Errorf("no token in %q", token)
	}
	if status := run(t, "docker", "exec", "lockd-0", "/lockd", "cluster", "status"); !strings.Contains(status, "lockd-2") {
		t.Errorf("no lockd-2 in %q", status)
	}
}
