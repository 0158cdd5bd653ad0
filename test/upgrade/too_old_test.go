//go:build upgrade

package upgrade

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"lockd/consensus/storage"
	"lockd/internal/formats"
	"lockd/internal/testing/proc"
	"lockd/lease"
)

// requireExit waits until a node that was just started fails, with a text in its last line.
func requireExit(c *cluster, n *proc.Node, text string) {
	c.t.Helper()
	code := n.AwaitExit(patience)
	lines := n.OutputLines("")
	if last := lines[len(lines)-1]; code == 0 || !strings.Contains(last, text) {
		c.t.Fatalf("%s exited with code %d, and its last line does not say %q: %s", n.Name, code, text, last)
	}
}

// lastCommit returns the number of the last write to the store of a stopped node.
func lastCommit(t *testing.T, n *proc.Node) uint64 {
	t.Helper()
	cfg := storage.PebbleConfig{FS: vfs.Default, Dir: n.DataDir, NewestFormat: lease.Format}
	store, err := storage.OpenReadOnly(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}
	return store.LastCommit
}

// requireRefusal begins a rolling upgrade with a node, which must exit without a write and say what to do instead.
func requireRefusal(c *cluster, n *proc.Node) {
	c.t.Helper()
	c.stop(syscall.SIGTERM, n)
	before := lastCommit(c.t, n)
	n.SetBinary(proc.BuildBinary(c.t))
	n.Start()
	requireExit(c, n, formats.UpgradeAdvice)
	if after := lastCommit(c.t, n); after != before {
		c.t.Errorf("the refused node has written %d times to its store", after-before)
	}
}

// startAlone starts a node with the current version, and waits until it serves HTTP. It cannot become ready.
func (c *cluster) startAlone(n *proc.Node) {
	c.t.Helper()
	n.SetBinary(proc.BuildBinary(c.t))
	n.Start()
	proc.Eventually(c.t, patience, n.Name+" serves HTTP", func() bool {
		return proc.GetJSON(n.URL, "/healthz").Err == nil
	})
}

// newJoiner prepares a node that joins the cluster. In a secured cluster, binary makes its invitation.
func (c *cluster) newJoiner(name, binary string) *proc.Node {
	c.t.Helper()
	first := c.running()[0]
	n := c.PrepareTwin(first, filepath.Join(c.t.TempDir(), name))
	n.Name = name
	n.Args = []string{
		"serve", "--name", name, "--data-dir", n.DataDir, "--listen", strings.TrimPrefix(n.URL, "http://"),
		"--peer-listen", n.PeerAddr(), "--join", first.PeerAddr(),
	}
	if !c.isSecured {
		return n
	}
	output, err := exec.Command(binary, "access", "invite", name, "--data-dir", first.DataDir).Output()
	if err != nil {
		c.t.Fatalf("invite %s: %v", name, err)
	}
	invitation := regexp.MustCompile(`lockdj_\w+`).FindString(string(output))
	n.Args = append(n.Args, "--secure", "--invitation", invitation)
	n.URL = strings.Replace(n.URL, "http:", "https:", 1)
	return n
}

// requireRefusedJoin starts a joiner with the current version, which must exit and say what to do instead.
func requireRefusedJoin(c *cluster, n *proc.Node) {
	c.t.Helper()
	n.SetBinary(proc.BuildBinary(c.t))
	n.Start()
	requireExit(c, n, formats.UpgradeAdvice)
}

// A rolling upgrade from a version before the previous release is refused and harms nobody. The refused node can go
// back. Stopping all nodes once works afterwards, also if they start one by one and one stays down for a while.
func TestTooOldForRollingUpgrade(t *testing.T) {
	t.Parallel()
	for _, v := range versions {
		isNewestTooOld := v.format == previous.format-1
		if v == previous || !isNewestTooOld && !*runsAll {
			continue
		}
		t.Run(v.name, func(t *testing.T) {
			t.Parallel()
			testTooOld(t, v)
		})
	}
}

func testTooOld(t *testing.T, v version) {
	old, current := v.binary(t), proc.BuildBinary(t)
	c, h := newCluster(t, 3, "--groups", "2"), newHistory()
	c.start(old, c.Nodes...)
	c.awaitFormat(v.format)
	h.write(c, "before-")

	first, refused, late := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	requireRefusal(c, refused)
	requireRefusedJoin(c, c.newJoiner("joiner", old))
	writer{c, h, "meanwhile-"}.writeSuccessions()
	if len(c.running()) != 2 {
		t.Fatal("a node of the old version has exited")
	}
	c.start(old, refused)
	c.awaitFormat(v.format)
	h.requireState(c, h.acknowledged(c))

	// The late node misses entries of the old version too.
	c.stop(syscall.SIGKILL, late)
	writer{c, h, "missed-"}.writeSuccessions()
	want := h.acknowledged(c)
	c.stop(syscall.SIGTERM, c.running()...)
	c.startAlone(first)
	c.start(current, refused)
	c.awaitFormat(formats.Oldest) // later formats wait for the last node
	h.requireState(c, want)
	c.JoinNewNode() // so a node that is lost for good can be replaced

	late.Start() // still with the old version
	requireExit(c, late, fmt.Sprintf("upgrade node %q", late.Name))
	c.start(current, late)
	c.awaitFormat(lease.Format)
	if len(c.running()) != 4 {
		t.Fatal("a node of the current version has exited")
	}
	h.requireWhole(c, want)
}

// In a secured cluster, a node needs its stored certificate to query its peers. A refused join spares its invitation.
func TestSecuredClusterIsTooOld(t *testing.T) {
	t.Parallel()
	old := beforePrevious.binary(t)
	c, h := newCluster(t, 1, "--groups", "2", "--secure"), newHistory()
	c.start(old, c.Nodes...)
	h.writeAccess(c)
	joiner := c.newJoiner("n2", old)
	requireRefusedJoin(c, joiner)
	c.start(old, joiner)
	c.Nodes = append(c.Nodes, joiner)
	writer{c, h, ""}.writeSuccessions()
	want := h.acknowledged(c)

	for _, n := range c.Nodes {
		requireRefusal(c, n)
		c.start(old, n)
	}
	h.requireState(c, want)
	c.stop(syscall.SIGTERM, c.Nodes...)
	c.start(proc.BuildBinary(t), c.Nodes...)
	c.awaitFormat(lease.Format)
	h.requireWhole(c, want)
}

// A node cannot tell unreachable peers from stopped ones, so it starts. It exits when they return, and can go back,
// although it has the majority of a data group.
func TestOldPeersReturnAfterTheStart(t *testing.T) {
	t.Parallel()
	old := beforePrevious.binary(t)
	c, h := newCluster(t, 3, "--groups", "3", "--replicas", "1"), newHistory()
	c.start(old, c.Nodes...)
	h.write(c, "")
	want := h.acknowledged(c)

	early := c.Nodes[0]
	c.stop(syscall.SIGTERM, c.Nodes...)
	c.startAlone(early)
	for _, n := range c.OtherNodes(early) {
		n.Start()
	}
	requireExit(c, early, formats.UpgradeAdvice)
	c.start(old, early)
	c.awaitFormat(beforePrevious.format)
	h.requireWhole(c, want)
}

// An older cluster is upgraded node by node through the previous release. It must have finished that first step.
func TestUpgradeThroughThePreviousRelease(t *testing.T) {
	t.Parallel()
	between, current := previous.binary(t), proc.BuildBinary(t)
	c, h := newCluster(t, 3, "--groups", "2"), newHistory()
	c.start(beforePrevious.binary(t), c.Nodes...)
	h.write(c, "first-")
	refused, last := c.Nodes[1], c.Nodes[2]
	for _, n := range c.OtherNodes(last) {
		c.restart(between, n)
	}

	c.stop(syscall.SIGTERM, last) // so all peers that respond have the previous release
	requireRefusedJoin(c, c.newJoiner("joiner", between))
	requireRefusal(c, refused)
	c.start(between, refused, last)
	c.awaitFormat(previous.format)
	h.write(c, "second-")
	want := h.acknowledged(c)

	for _, n := range c.Nodes {
		c.restart(current, n)
	}
	c.awaitFormat(lease.Format)
	h.requireWhole(c, want)
}

// One of the first nodes has never started, so the cluster keeps its format. A node without data learns that only from
// its peers: from their refusal, or with the previous release from their log.
func TestLateFounderOfOldCluster(t *testing.T) {
	t.Parallel()
	for _, v := range []version{beforePrevious, previous} {
		t.Run(v.name, func(t *testing.T) {
			t.Parallel()
			c, h := newCluster(t, 3, "--groups", "2"), newHistory()
			late := c.Nodes[2]
			c.start(beforePrevious.binary(t), c.OtherNodes(late)...)
			writer{c, h, ""}.writeSuccessions()
			want := h.acknowledged(c)
			c.stop(syscall.SIGTERM, c.running()...)
			c.start(v.binary(t), c.OtherNodes(late)...)

			late.Start()
			requireExit(c, late, formats.UpgradeAdvice)
			if len(c.running()) != 2 {
				t.Fatal("a node of the old version has exited")
			}
			c.start(v.binary(t), late)
			c.awaitFormat(v.format)
			h.requireWhole(c, want)
		})
	}
}
