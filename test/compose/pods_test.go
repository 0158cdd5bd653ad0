//go:build docker

package compose

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// allPods are the pods after a growth. kubectl.sh knows as many.
var allPods = []string{"lockd-0", "lockd-1", "lockd-2", "lockd-3", "lockd-4"}

// kubernetes runs the pods of the Helm chart in Docker. dir is the working directory of kubectl.sh.
type kubernetes struct {
	t   *testing.T
	dir string
}

func newKubernetes(t *testing.T) kubernetes {
	t.Helper()
	buildLockdImage(t)
	k := kubernetes{t, t.TempDir()}
	run(t, "go", "build", "-C", "test/kubernetes", "-o", k.dir, "./helmtemplate")
	run(t, "docker", "network", "create", project)
	t.Cleanup(func() { run(t, "docker", "network", "rm", project) })
	for _, pod := range allPods {
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(k.shell(fmt.Sprintf("! has_pod %s || docker logs --tail 40 %[1]s", pod)))
			}
			k.shell(fmt.Sprintf("! has_pod %s || docker rm --force %[1]s", pod))
		})
	}
	return k
}

func (k kubernetes) writeFile(name, text string) {
	k.t.Helper()
	if err := os.WriteFile(filepath.Join(k.dir, name), []byte(text), 0o600); err != nil {
		k.t.Fatal(err)
	}
}

// shell runs a script that may call kubectl and helm, and returns its output.
func (k kubernetes) shell(script string) string {
	k.t.Helper()
	const prelude = "network=" + project + " image=" + lockdImage + ` root=$PWD; . test/compose/kubectl.sh; cd "$1"` + "\n"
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
		"pods":    strings.Fields(k.shell("list_pods")),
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
		k.shell(fmt.Sprintf("rm -rf lost-%s; mv data-%[1]s lost-%[1]s; start_pod %[1]s", pod))
	}
}
