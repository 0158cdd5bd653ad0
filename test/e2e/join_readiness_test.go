//go:build slow

package e2e

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// serviceManager stands in for systemd, and counts the messages with which a node reports that it is ready.
type serviceManager struct {
	t          *testing.T
	node       *proc.Node
	readyCount atomic.Int32
}

func newServiceManager(t *testing.T, n *proc.Node) *serviceManager {
	t.Helper()
	dir, err := os.MkdirTemp("", "notify") // the path of t.TempDir can be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket, err := net.ListenPacket("unixgram", filepath.Join(dir, "socket"))
	if err != nil {
		t.Fatal(err)
	}
	n.Env = append(n.Env, "NOTIFY_SOCKET="+socket.LocalAddr().String())
	s := &serviceManager{t: t, node: n}
	var reading sync.WaitGroup
	reading.Go(func() {
		for message := make([]byte, 4096); ; {
			size, _, err := socket.ReadFrom(message)
			if err != nil {
				return // the test has ended
			}
			if string(message[:size]) == "READY=1" {
				s.readyCount.Add(1)
			}
		}
	})
	t.Cleanup(func() { socket.Close(); reading.Wait() })
	return s
}

// awaitReady consumes one message.
func (s *serviceManager) awaitReady() {
	s.t.Helper()
	proc.Eventually(s.t, proc.Patience, s.node.Name+" is ready for systemd", func() bool {
		return s.readyCount.CompareAndSwap(1, 0)
	})
}

func (s *serviceManager) requireStarting() {
	s.t.Helper()
	if s.readyCount.Load() > 0 {
		s.t.Fatalf("%s is ready for systemd too early", s.node.Name)
	}
}

// A playbook starts one founder after the other, so the first must not wait for its peers.
func TestFounderIsReadyForSystemdWithoutItsPeers(t *testing.T) {
	t.Parallel()
	first := proc.NewCluster(t, proc.Options{}).Nodes[0]
	systemd := newServiceManager(t, first)
	first.Start()
	systemd.awaitReady()
	proc.GetJSON(first.URL, "/readyz").RequireStatus(t, 503)
}

// A node joins just after a member has died. It is ready only when it has that member's votes, also if it restarts
// meanwhile. From then on it restarts like any member, without waiting for peers.
func TestJoiningNodeIsReadyWhenItsChangeHasEnded(t *testing.T) {
	t.Parallel()
	// With this timeout, the dead member counts as down after 10 s. That leaves a busy machine time to start a node.
	c := proc.StartCluster(t, proc.Options{ArgsFor: func(string) []string { return []string{"--election", "1s"} }})
	living, dead := slices.Clone(c.Nodes[:2]), c.Nodes[2]
	joining := c.PrepareNewNode()
	systemd := newServiceManager(t, joining)
	dead.Kill()
	joining.Start()
	awaitReadyzReason(t, joining, "waits until n3 responds or counts as down")

	for _, n := range living {
		n.Pause() // the change cannot end now
	}
	systemd.requireStarting()
	joining.Kill()
	joining.Start()
	awaitReadyzReason(t, joining, "this node is joining")
	systemd.requireStarting()

	for _, n := range living {
		n.Resume()
	}
	systemd.awaitReady()
	changes := observer{t: t, node: joining}.changes()
	if !slices.ContainsFunc(changes, func(c api.Change) bool {
		return c.Kind == api.AddNode && c.Node == joining.Name && c.State == api.ChangeDone
	}) {
		t.Fatalf("the node is ready for systemd, and the changes are %+v", changes)
	}
	living[0].Kill() // as the playbook would
	joining.AwaitReady(proc.Patience)
	holdInEachGroup(t, "", joining)(joining)

	killTogether(c.Nodes)
	joining.Start()
	systemd.awaitReady()
	proc.GetJSON(joining.URL, "/readyz").RequireStatus(t, 503)
}
