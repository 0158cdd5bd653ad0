//go:build upgrade

package upgrade

import (
	"slices"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/lease"
)

const stopAllAdvice = "stop all nodes once"

// requireExitWithAdvice waits until a node that was just started exits because of its version.
func requireExitWithAdvice(c *cluster, n *proc.Node) {
	c.t.Helper()
	code := n.AwaitExit(patience)
	lines := n.OutputLines("")
	if last := lines[len(lines)-1]; code == 0 || !slices.Contains(n.OutputLines(stopAllAdvice), last) {
		c.t.Fatalf("%s exited with code %d, and its last line does not say %q: %s", n.Name, code, stopAllAdvice, last)
	}
}

// requireRefusal begins a rolling upgrade with a node, which must exit and say what to do instead.
func requireRefusal(c *cluster, n *proc.Node) {
	c.t.Helper()
	c.stop(syscall.SIGTERM, n)
	n.SetBinary(proc.BuildBinary(c.t))
	n.Start()
	requireExitWithAdvice(c, n)
}

// A rolling upgrade from a version that is too old is refused and harms nobody. The refused node can go back.
// Stopping all nodes once works afterwards, also if one of them stays down for a while.
func TestTooOldForRollingUpgrade(t *testing.T) {
	t.Parallel()
	for _, v := range versions {
		// Of these versions, only v0.1.0 was released.
		if slices.Contains(rollingVersions, v) || v != v010 && !*runsAll {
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

	refused, late := c.Nodes[1], c.Nodes[2]
	requireRefusal(c, refused)
	h.write(c, "meanwhile-")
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
	c.start(current, c.OtherNodes(late)...)
	c.awaitFormat(lease.OldestFormat) // later formats wait for the last node
	h.requireState(c, want)
	c.JoinNewNode() // so a node that is lost for good can be replaced

	late.Start() // still with the old version
	requireExitWithAdvice(c, late)
	c.start(current, late)
	c.awaitFormat(lease.Format)
	if len(c.running()) != 4 {
		t.Fatal("a node of the current version has exited")
	}
	h.requireWhole(c, want)
}

// A new cluster of v0.2.0 has format 1 until all its nodes have started. A node without data learns that only from
// its peers.
func TestLateFounderOfOldCluster(t *testing.T) {
	t.Parallel()
	c, h := newCluster(t, 3, "--groups", "2"), newHistory()
	late := c.Nodes[2]
	c.start(v020.binary(t), c.OtherNodes(late)...)
	h.write(c, "")
	c.awaitFormat(v010.format)
	want := h.acknowledged(c)

	late.Start()
	requireExitWithAdvice(c, late)
	if len(c.running()) != 2 {
		t.Fatal("a node of the old version has exited")
	}
	h.requireState(c, want)
	c.stop(syscall.SIGTERM, c.running()...)
	c.start(proc.BuildBinary(t), c.Nodes...)
	c.awaitFormat(lease.Format)
	h.requireWhole(c, want)
}
