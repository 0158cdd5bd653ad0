//go:build slow

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// rejoiningNodes have the settings of the pods in deploy/kubernetes.
var rejoiningNodes = proc.Options{NodeArgs: []string{"--rejoin-if-empty"}}

// takeDisk kills a node and leaves it an empty data directory. It returns the directory with the former content.
func takeDisk(t *testing.T, n *proc.Node) (disk string) {
	t.Helper()
	n.Kill()
	disk = filepath.Join(t.TempDir(), "disk")
	if err := os.Rename(n.DataDir, disk); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(n.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	return disk
}

// swapDisk kills a node, and gives it a disk from takeDisk in exchange for its current one.
func swapDisk(t *testing.T, n *proc.Node, disk string) (former string) {
	t.Helper()
	former = takeDisk(t, n)
	if err := os.Remove(n.DataDir); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(disk, n.DataDir); err != nil {
		t.Fatal(err)
	}
	return former
}

// holdInEachGroup acquires a lock in each group. It returns a check that a node renews them all, and refuses a rival.
func holdInEachGroup(t *testing.T, token string, n *proc.Node) (requireHeld func(at *proc.Node)) {
	t.Helper()
	send := func(to *proc.Node, path string, body m) proc.Response {
		return proc.SendAs(t.Context(), token, to.URL, post(path, body))
	}
	grants := make(map[string]m)
	for _, namespace := range oneInEachGroupAs(t, token, n.URL) {
		acquire := post(acquirePath(namespace, "held"), m{"ttl": "10m"})
		acquire.IdempotencyKey = namespace
		grant := retry(t, func() proc.Response { return proc.SendAs(t.Context(), token, n.URL, acquire) })
		grants[namespace] = grant.Body
	}
	return func(at *proc.Node) {
		t.Helper()
		for namespace, grant := range grants {
			retry(t, func() proc.Response { return send(at, lockPath(namespace, "held")+"/keepalive", grant) })
			var rival proc.Response
			proc.Eventually(t, proc.Patience, "a response to the rival", func() bool {
				rival = send(at, acquirePath(namespace, "held"), m{})
				return rival.Err == nil && rival.StatusCode < 500
			})
			rival.RequireStatus(t, 409)
		}
	}
}

// requireRefusal waits until a node exits with an error that gives a reason.
func requireRefusal(t *testing.T, n *proc.Node, reason string) {
	t.Helper()
	if code := n.AwaitExit(proc.Patience); code <= 0 || len(n.OutputLines(reason)) == 0 {
		t.Fatalf("%s exits with %d, want an error with %q: %s", n.Name, code, reason, n.OutputTail())
	}
}

// awaitReadyzReason waits until /readyz of a running node fails for a reason.
func awaitReadyzReason(t *testing.T, n *proc.Node, reason string) {
	t.Helper()
	proc.Eventually(t, proc.Patience, fmt.Sprintf("/readyz of %s says %q", n.Name, reason), func() bool {
		a := proc.GetJSON(n.URL, "/readyz")
		if a.StatusCode == 200 || n.HasExited() {
			t.Fatalf("%s is ready or has exited before /readyz said %q", n.Name, reason)
		}
		return a.StatusCode == 503 && strings.Contains(fmt.Sprint(a.Body), reason)
	})
}

// The successor of an emptied node votes as soon as it is ready, so the next node may fail.
func TestR46EmptiedNodeRejoinsWithItsCertificate(t *testing.T) {
	t.Parallel()
	c := startSecuredCluster(t, rejoiningNodes)
	requireHeld := holdInEachGroup(t, c.adminToken, c.Nodes[0])
	emptied := c.Nodes[1]
	takeDisk(t, emptied)
	emptied.Start()
	emptied.AwaitReady(proc.Patience)
	c.Nodes[0].Kill()
	requireHeld(emptied)
	observer{t, emptied, c.adminToken}.requireRemovals()
}

// Only a valid invitation displaces a member, and the audit log says whose it was.
func TestR46EmptiedNodeRejoinsWithAnInvitation(t *testing.T) {
	t.Parallel()
	c := startInvitedCluster(t)
	template, invitation := c.invite("n*", "--uses", "3")
	for _, name := range []string{"n2", "n3"} {
		c.Nodes = append(c.Nodes, c.prepare(name, append(template, "--name", name, "--rejoin-if-empty")))
	}
	startTogether(c.Nodes[1:])
	first, emptied := observer{t, c.Nodes[0], c.adminToken}, c.Nodes[2]
	requireHeld := holdInEachGroup(t, c.adminToken, first.node)
	_, expired := c.invite("n3", "--ttl", "1s")
	_, foreign := c.invite("n4")

	takeDisk(t, emptied)
	first.awaitSilence(emptied, 6*time.Second) // it counts as down, so only the invitation stands in the way
	for reason, text := range map[string]string{"has expired": expired, `the invitation is for node`: foreign} {
		stranger := c.prepare("n3", append(template, "--name", "n3", "--rejoin-if-empty", "--invitation", text))
		stranger.Start()
		requireRefusal(t, stranger, reason)
	}
	first.requireRemovals()
	if entries := c.displacements(); len(entries) > 0 {
		t.Fatalf("the audit log has %+v", entries)
	}

	emptied.Start()
	emptied.AwaitReady(proc.Patience)
	entries := c.displacements()
	if !slices.ContainsFunc(entries, func(e displacement) bool {
		return e.Target == "n3" && e.Outcome == "done" && e.Address != "" &&
			e.Request["invitation_id"] == idOfInvitation(invitation) && e.Request["peer_listen"] == emptied.PeerAddr()
	}) {
		t.Errorf("the audit log has %+v", entries)
	}
	first.node.Kill()
	requireHeld(emptied)
}

type displacement struct {
	Action, Target, Address, Outcome string
	Request                          m
}

// displacements reads the audit log of the first node, through which all others join.
func (c *invitedCluster) displacements() (entries []displacement) {
	c.t.Helper()
	log, err := os.ReadFile(c.auditLog("n1"))
	if err != nil {
		c.t.Fatal(err)
	}
	for line := range strings.Lines(string(log)) {
		var e displacement
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			c.t.Fatal(err)
		}
		if e.Action == "displace" {
			entries = append(entries, e)
		}
	}
	return entries
}

func TestR46TwinDisplacesNobody(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, rejoiningNodes)
	original := c.Nodes[1]
	requireHeld := holdInEachGroup(t, "", original)
	twin := c.PrepareTwin(original, t.TempDir())
	twin.Start()
	requireRefusal(t, twin, "with its data, and keeps its name")
	c.Nodes[0].Kill() // now every majority needs the original
	requireHeld(original)
	observer{t: t, node: original}.requireRemovals()
}

// The emptied node finds no cluster, and begins to found one. When its peers return, it starts over without exiting.
// It does not touch the other files of its directory, which may be a mount point.
func TestR46EmptiedNodeStartsBeforeItsPeers(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, rejoiningNodes)
	requireHeld := holdInEachGroup(t, "", c.Nodes[0])
	emptied := c.Nodes[1]
	killTogether(c.Nodes)
	takeDisk(t, emptied)
	notes := filepath.Join(emptied.DataDir, "notes.txt")
	if err := os.WriteFile(notes, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	emptied.Start()
	awaitReadyzReason(t, emptied, "creates one only with all nodes")
	startTogether(c.OtherNodes(emptied))
	emptied.AwaitReady(proc.Patience)

	if len(emptied.OutputLines("discarding the cluster that this node began to create")) != 1 {
		t.Error("the node has not discarded its founding once")
	}
	if content, err := os.ReadFile(notes); string(content) != "mine" {
		t.Errorf("the other file has %q: %v", content, err)
	}
	c.Nodes[0].Kill()
	requireHeld(emptied)
}

// Two emptied nodes of three neither displace a member nor found a cluster, so one old disk heals it. The other old
// disk has then been displaced, and never serves again.
func TestR46TwoEmptiedNodesWaitForAnOldDisk(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, rejoiningNodes)
	survivor, returning, displaced := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	requireHeld := holdInEachGroup(t, "", survivor)
	killTogether(c.Nodes[1:])
	returningDisk, displacedDisk := takeDisk(t, returning), takeDisk(t, displaced)
	returning.Start()
	displaced.Start()
	for _, n := range c.Nodes[1:] {
		proc.Eventually(t, proc.Patience, n.Name+" says what it waits for", func() bool {
			return len(n.OutputLines("only while every group has a majority without it")) > 0
		})
		if !n.IsRunning() {
			t.Fatalf("%s does not wait", n.Name)
		}
	}

	swapDisk(t, returning, returningDisk)
	returning.Start()
	displaced.AwaitReady(proc.Patience)
	requireHeld(displaced)

	successorDisk := swapDisk(t, displaced, displacedDisk)
	displaced.Start()
	proc.Eventually(t, proc.Patience, "the node with the displaced disk exits", func() bool {
		for _, a := range []proc.Response{
			proc.GetJSON(displaced.URL, "/readyz"), proc.PostJSON(displaced.URL, acquirePath("jobs", "free"), m{}),
		} {
			if a.StatusCode == 200 {
				t.Fatalf("the displaced disk serves: %v", a.Body)
			}
		}
		return displaced.HasExited()
	})
	requireRefusal(t, displaced, "was removed from the cluster")

	swapDisk(t, displaced, successorDisk)
	displaced.Start()
	displaced.AwaitReady(proc.Patience)
	survivor.Kill()
	requireHeld(displaced)
}

// A restored node meets peers that still run the old cluster. Its directory may be the only copy of the backup.
func TestR46RestoredDirectoryIsNeverDiscarded(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, rejoiningNodes)
	restored, peer := c.Nodes[0], c.Nodes[1]
	grant := proc.PostJSON(peer.URL, acquirePath("jobs", "one"), m{"ttl": "10m"}).RequireStatus(t, 200)
	backup := filepath.Join(t.TempDir(), "backup.zip")
	lockd(t, "cluster", "backup", backup, "--addr", peer.URL)
	proc.PostJSON(peer.URL, releasePath("jobs", "one"), grant.Body).RequireStatus(t, 200) // only the backup has it now
	takeDisk(t, restored)
	settings := restored.Args[1:] // without "serve"
	lockd(t, append([]string{"restore", "--from", backup, "--closed-for", "1s"}, settings...)...)
	requireBackup := func(n *proc.Node) {
		t.Helper()
		mustHold(t, n.URL, "one", grant.StringField("lease_id"), map[string]int64{"jobs": grant.NumberField("token")})
	}

	const refusal = "refused a process at the peer address"
	for range 2 { // the second start follows a meeting with the peers
		before := len(restored.OutputLines(refusal))
		restored.Start()
		proc.Eventually(t, proc.Patience, "the old cluster calls the restored node", func() bool {
			return len(restored.OutputLines(refusal)) > before
		})
		requireBackup(restored)
		restored.Kill()
	}
	observer{t: t, node: peer}.requireRemovals()

	// With data, a node needs no peers to set the flag.
	killTogether(c.Nodes)
	alone := proc.StartCluster(t, proc.Options{
		NodeCount: 1, NodeArgs: []string{"--rejoin-if-empty"}, DataDir: func(int) string { return restored.DataDir },
	})
	requireBackup(alone.Nodes[0])
}
