//go:build upgrade

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/internal/proc"
	"lockd/lease"
)

func git(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command("git", append([]string{"-C", "../.."}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("this test builds the last release from the repository's history. git %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// A release is a commit with a version tag. In a clone without tags, it is a commit with
// the subject of a release.
var release = regexp.MustCompile(`(?m)^([0-9a-f]+)\t(?:.*\btag: v\d.*\t.*|.*\tlockd v\d[.\d]*)$`)

// lastRelease builds the newest release before this commit and returns the path of its
// binary.
func lastRelease(t *testing.T) (binary string) {
	t.Helper()
	found := release.FindStringSubmatch(git(t, "log", "--format=%H%x09%D%x09%s", "HEAD^@"))
	if found == nil {
		hint := ""
		if strings.TrimSpace(git(t, "rev-parse", "--is-shallow-repository")) == "true" {
			hint = ": this clone is shallow, git fetch --unshallow gets the rest"
		}
		t.Fatalf("the history has no release before this commit, neither a tag v* nor a commit \"lockd v...\"%s", hint)
	}
	dir := t.TempDir()
	archive, source, binary := filepath.Join(dir, "source.tar"), filepath.Join(dir, "source"), filepath.Join(dir, "lockd")
	git(t, "archive", "-o", archive, found[1])
	if err := os.Mkdir(source, 0o755); err != nil {
		t.Fatal(err)
	}
	build := exec.Command("go", "build", "-o", binary, "./cmd/lockd")
	build.Dir = source
	for _, cmd := range []*exec.Cmd{exec.Command("tar", "-xf", archive, "-C", source), build} {
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
	}
	return binary
}

// versions returns the number of nodes with each version, according to the cluster.
func versions(url string) map[string]int {
	running := map[string]int{}
	nodes, _ := proc.GetJSON(url, "/v1/cluster").Body["nodes"].([]any)
	for _, n := range nodes {
		running[n.(m)["version"].(string)]++
	}
	return running
}

// format returns the data format of the cluster, according to a node.
func format(url string) int64 { return proc.GetJSON(url, "/v1/cluster").NumberField("format") }

// A cluster of the last release is upgraded node by node, under load. No lock may have
// two holders, tokens must grow, and all grants must stay, with either version as the
// leader. In between, nodes of both versions must serve requests, grant multi-locks and
// move namespaces and replicas together.
func TestRollingUpgrade(t *testing.T) {
	last := lastRelease(t)
	c := proc.NewCluster(t, proc.Options{})
	for _, n := range c.Nodes {
		n.SetBinary(last)
		n.Start()
	}
	for _, n := range c.Nodes {
		n.AwaitReady(20 * time.Second)
	}
	e := newElastic(t, c, 48)
	namespaces, first := oneInEachGroup(t, e.url()), format(e.url())
	kept := map[string]proc.Response{}
	keep := func() {
		lock := fmt.Sprint("kept-", len(kept))
		kept[lock] = e.ask("/v1/multilock/acquire", m{"locks": wanted(namespaces, lock), "ttl": "10m"}).RequireStatus(t, 200)
	}
	keep()

	stop := e.start(12)
	restart := func(n *proc.Node, binary string) {
		t.Helper()
		n.Signal(syscall.SIGTERM)
		if code := n.AwaitExit(20 * time.Second); code != 0 {
			t.Errorf("%s: exit code %d", n.Name, code)
		}
		n.SetBinary(binary)
		n.Start()
		n.AwaitReady(20 * time.Second)
	}
	restart(c.Nodes[0], proc.BuildBinary(t))
	restart(c.Nodes[0], last) // a downgrade must work
	for i, n := range c.Nodes {
		restart(n, proc.BuildBinary(t))
		present := proc.GetJSON(n.URL, "/v1/cluster").RequireStatus(t, 200).StringField("version")
		proc.Eventually(t, 10*time.Second, fmt.Sprint(i+1, " nodes have another version"), func() bool {
			running := versions(e.url())
			return running[present] == i+1 && len(running) == min(2, 3-i)
		})
		keep()
		if i < 2 {
			if now := format(e.url()); now != first {
				t.Errorf("format %d with nodes of the last release, which have format %d", now, first)
			}
			// First the new version carries out the change with nodes of the old one,
			// then the reverse.
			driver := c.Nodes[2*i].Name
			retry(t, 10*time.Second, func() proc.Response { return proc.PostJSON(e.url(), "/v1/cluster/groups/0/leader", m{"node": driver}) })
			e.change("POST", "/v1/cluster/groups", m{"add": 1})
		}
		for _, replicas := range []int{1, 3} { // nodes of either version lose replicas and get new ones (R21)
			e.change("PUT", "/v1/cluster/replicas", m{"replicas": replicas})
		}
		before := e.pairs.Load()
		proc.Eventually(t, 20*time.Second, "clients continue", func() bool { return e.pairs.Load() > before+2*int64(len(e.locks)) })
	}
	stop()
	e.report()
	for _, n := range c.Nodes {
		for lock, a := range kept {
			mustHold(t, n.URL, lock, a.StringField("lease_id"), tokensOf(a, "grants"))
		}
		proc.Eventually(t, 10*time.Second, n.Name+" has the current format", func() bool {
			return format(n.URL) == lease.Format
		})
	}
}
