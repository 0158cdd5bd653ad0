//go:build docker

package compose

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"lockd/api"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// allPods are the pods after a growth. kubectl.sh knows as many.
var allPods = []string{"lockd-0", "lockd-1", "lockd-2", "lockd-3", "lockd-4"}

const restorePod = "lockd-restore"

// podSpec has the parts of a pod that Docker gets from the manifests.
type podSpec struct {
	Containers []struct {
		Args []string
		Env  []struct {
			Name, Value string
			ValueFrom   struct {
				FieldRef struct {
					FieldPath string `yaml:"fieldPath"`
				} `yaml:"fieldRef"`
				ConfigMapKeyRef struct{ Name, Key string } `yaml:"configMapKeyRef"`
			} `yaml:"valueFrom"`
		}
	}
}

// manifest has the parts of deploy/kubernetes that Docker needs.
type manifest struct {
	replicas      int
	node, restore podSpec
	settings      map[string]string // by CONFIGMAP/KEY
}

// readManifest reads deploy/kubernetes, after replacing pairs of texts as a reader of the manual would.
func readManifest(t *testing.T, edits ...string) manifest {
	t.Helper()
	m := manifest{settings: make(map[string]string)}
	text := manual.Read(t, "deploy/kubernetes/lockd.yaml") + "---\n" + manual.Read(t, "deploy/kubernetes/restore.yaml")
	for document := range strings.SplitSeq(strings.NewReplacer(edits...).Replace(text), "\n---\n") {
		var object struct {
			Kind     string
			Metadata struct{ Name string }
			Data     map[string]string
			Spec     struct {
				Pod      podSpec `yaml:",inline"`
				Replicas int
				Template struct{ Spec podSpec }
			}
		}
		if err := yaml.Unmarshal([]byte(document), &object); err != nil {
			t.Fatal(err)
		}
		switch object.Kind {
		case "StatefulSet":
			m.replicas, m.node = object.Spec.Replicas, object.Spec.Template.Spec
		case "Pod":
			m.restore = object.Spec.Pod
		case "ConfigMap":
			for key, value := range object.Data {
				m.settings[object.Metadata.Name+"/"+key] = value
			}
		}
	}
	return m
}

// kubernetes runs the pods of deploy/kubernetes in Docker. dir is the working directory of kubectl.sh.
type kubernetes struct {
	t   *testing.T
	dir string
	// zones has the label of each pod that has one. It takes effect with the next setManifest.
	zones map[string]string
}

func newKubernetes(t *testing.T) kubernetes {
	t.Helper()
	buildLockdImage(t)
	k := kubernetes{t, t.TempDir(), make(map[string]string)}
	run(t, "docker", "network", "create", project)
	t.Cleanup(func() { run(t, "docker", "network", "rm", project) })
	for _, pod := range append([]string{restorePod}, allPods...) {
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(k.shell(fmt.Sprintf("! has_pod %s || docker logs --tail 40 %[1]s", pod)))
			}
			k.shell(fmt.Sprintf("! has_pod %s || docker rm --force %[1]s", pod))
		})
	}
	k.shell("mkdir manifest")
	k.setManifest()
	return k
}

// setManifest sets what the next "kubectl apply -k" applies: deploy/kubernetes, with pairs of texts replaced.
func (k kubernetes) setManifest(edits ...string) {
	k.t.Helper()
	m := readManifest(k.t, edits...)
	files := map[string]string{
		"replicas":           strconv.Itoa(m.replicas),
		restorePod + ".args": k.podArguments(restorePod, m.restore, m.settings),
	}
	for _, pod := range allPods {
		files[pod+".args"] = k.podArguments(pod, m.node, m.settings)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(k.dir, "manifest", name), []byte(text), 0o600); err != nil {
			k.t.Fatal(err)
		}
	}
}

// podArguments returns the arguments of "docker create" for a pod, one on each line, with the environment as Kubernetes
// expands it.
func (k kubernetes) podArguments(pod string, spec podSpec, settings map[string]string) string {
	k.t.Helper()
	args := []string{
		"--hostname", pod, "--network", project, "--network-alias", pod + ".lockd-nodes", "--tmpfs", "/tmp",
		"--read-only", "--user", "65532:65532", "--cap-drop", "ALL", "--publish", "127.0.0.1::8080",
		"--volume", filepath.Join(k.dir, "secrets", "lockd-certificates") + ":/certificates:ro",
	}
	container := spec.Containers[0]
	fields := map[string]string{
		"metadata.name": pod, "metadata.namespace": "default", "": "",
		"metadata.labels['topology.kubernetes.io/zone']": k.zones[pod], // a missing label sets an empty variable
	}
	var expanded []string
	for _, v := range container.Env {
		referenced, known := fields[v.ValueFrom.FieldRef.FieldPath]
		if ref := v.ValueFrom.ConfigMapKeyRef; ref.Name != "" {
			referenced, known = settings[ref.Name+"/"+ref.Key]
		}
		if !known {
			k.t.Fatalf("%s has an unknown source", v.Name)
		}
		value := strings.NewReplacer(expanded...).Replace(v.Value) + referenced
		expanded = append(expanded, "$("+v.Name+")", value)
		args = append(args, "--env", v.Name+"="+value)
	}
	return strings.Join(slices.Concat(args, []string{lockdImage}, container.Args), "\n")
}

// shell runs a script that may call kubectl, and returns its output.
func (k kubernetes) shell(script string) string {
	k.t.Helper()
	const prelude = `root=$PWD; . test/compose/kubectl.sh; cd "$1"` + "\n"
	return run(k.t, "timeout", fmt.Sprint(patience.Seconds()), "bash", "-ec", prelude+script, "bash", k.dir)
}

// fail runs a block in a shell that continues after errors, as a reader's does. The block must fail with a message.
func (k kubernetes) fail(block, message string) {
	k.t.Helper()
	if output := k.shell("set +e\n" + block + "\n[ $? != 0 ]"); !strings.Contains(output, message) {
		k.t.Fatalf("the block has failed without %q:\n%s", message, output)
	}
}

func (k kubernetes) lockd(pod, args string) string {
	k.t.Helper()
	return run(k.t, "docker", append([]string{"exec", pod, "/lockd"}, strings.Fields(args)...)...)
}

// cluster returns the status of the cluster, as a pod sees it.
func (k kubernetes) cluster(pod string) (c api.Cluster) {
	k.t.Helper()
	if err := json.Unmarshal([]byte(k.lockd(pod, "cluster status --output json")), &c); err != nil {
		k.t.Fatal(err)
	}
	return c
}

// requirePods checks that exactly the first count pods run, have volumes, and are members as lockd-0 sees it.
func (k kubernetes) requirePods(count int) {
	k.t.Helper()
	var members []string
	for _, node := range k.cluster("lockd-0").Nodes {
		members = append(members, node.Name)
	}
	slices.Sort(members)
	for what, names := range map[string][]string{
		"members": members,
		"volumes": strings.Fields(strings.ReplaceAll(k.shell("echo data-*"), "data-", "")),
		"pods":    strings.Fields(k.shell("for pod in lockd-{0..4}; do ! has_pod $pod || echo $pod; done")),
	} {
		if !slices.Equal(names, allPods[:count]) {
			k.t.Fatalf("the %s are %v, want %v", what, names, allPods[:count])
		}
	}
}

func (k kubernetes) awaitLog(pod, text string) {
	k.t.Helper()
	proc.Eventually(k.t, patience, pod+" logs "+text, func() bool {
		return strings.Contains(run(k.t, "docker", "logs", pod), text)
	})
}

// loseVolumes restarts pods with empty volumes. Their data moves to lost-POD.
func (k kubernetes) loseVolumes(pods ...string) {
	k.t.Helper()
	list := strings.Join(pods, " ")
	k.shell("docker kill " + list + "; docker rm " + list)
	for _, pod := range pods {
		k.shell(fmt.Sprintf("rm -rf lost-%s; mv data-%[1]s lost-%[1]s; start_node %[1]s", pod))
	}
}
