package consensus

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

func (n *testNet) runTicks(count int) {
	for range count {
		n.tick()
		n.deliver()
	}
}

// stallDisks sets the stall time that the turns of the nodes see.
func (n *testNet) stallDisks(stall time.Duration, ids ...NodeID) {
	for _, id := range ids {
		n.nodes[id].r.turn.diskStallTime = stall
	}
}

// The group writes nothing: the stall may be in another group, or in a snapshot file.
func TestStalledFollowerCountsAsDown(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	for _, stall := range []time.Duration{diskStalledAfter - 1, diskStalledAfter, 0} {
		n.stallDisks(stall, 3)
		n.runTicks(1)
		p, isUp := n.nodes[1].r.Progress(n.now)[1], stall < diskStalledAfter
		if p.RecentlyActive != isUp || p.HasCaughtUp != isUp || p.CanTakeOver != isUp {
			t.Errorf("stalled for %v: %+v", stall, p)
		}
	}
}

func TestStalledLeaderOfAnIdleGroupStepsAside(t *testing.T) {
	n := newTestNet(t, 5)
	n.elect(1)
	n.nodes[1].slow, n.nodes[5].slow = true, true
	n.stallDisks(diskStalledAfter, 1, 5)
	n.runTicks(1)
	n.stallDisks(time.Minute, 1)
	n.runTicks(2)
	if n.nodes[2].sm.leads+n.nodes[3].sm.leads+n.nodes[4].sm.leads == 0 {
		t.Error("no node with a working disk leads")
	}
}

// Node 2 has a working disk, but would get no durable vote besides its own.
func TestStalledLeaderStaysIfNoSuccessorCanBeElected(t *testing.T) {
	for name, disable := range map[string]func(*testNet){
		"node 3 has stalled": func(n *testNet) { n.nodes[3].slow = true; n.stallDisks(time.Minute, 3) },
		"node 3 is down":     func(n *testNet) { n.drop = isolate(3) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNet(t, 3)
			n.elect(1)
			disable(n)
			n.runTicks(2 * testElection)
			n.nodes[1].slow = true
			n.stallDisks(time.Minute, 1)
			n.runTicks(4 * testElection)
			q := n.query(1, "a")
			n.deliver()
			q.want(t, "query", false)
		})
	}
}

// Node 2 has written an entry that the leader has not, so raft counts it as committed. No replica may apply it yet.
func TestR21OvertakenLeaderServesIfNoSuccessorCanBeElected(t *testing.T) {
	for name, disable := range map[string]func(*testNet){
		"node 3 hangs too": func(n *testNet) { n.nodes[3].slow = true },
		"node 3 is down":   func(n *testNet) { n.drop = isolate(3) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNet(t, 3)
			n.elect(1)
			disable(n)
			n.nodes[1].slow = true
			n.propose(1, "a")
			n.deliver()
			n.runTicks(10 * testElection)
			q := n.query(1, "a")
			n.deliver()
			q.want(t, "query", false)
			if applied := n.nodes[2].sm.list; len(applied) > 0 {
				t.Errorf("node 2 has applied %q, which the query has not seen", applied)
			}
		})
	}
}

// The disks of nodes without their files stall one after the other, each when it needs a new file.
func TestLeaderWithoutDataStaysIfItsSuccessorsHaveNone(t *testing.T) {
	for name, test := range map[string]struct {
		lost  []NodeID
		stays bool
	}{
		"the leader":                {lost: []NodeID{1}},
		"a follower":                {lost: []NodeID{2}},
		"the leader and a follower": {lost: []NodeID{1, 2}, stays: true},
	} {
		n := newTestNet(t, 3)
		n.elect(1)
		n.nodes[1].r.config.HasLostData = func(id NodeID) bool { return slices.Contains(test.lost, id) }
		n.nodes[1].slow = true
		n.propose(1, "a")
		n.deliver()
		n.runTicks(10 * testElection)
		if stays := n.nodes[2].sm.leads+n.nodes[3].sm.leads == 0; stays != test.stays {
			t.Errorf("without the data of %s: the leader stays: %v, want %v", name, stays, test.stays)
		}
	}
}

func TestLeaderIsConfirmedWhileAllDisksHang(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	for _, node := range n.nodes {
		node.slow = true
	}
	n.propose(1, "a")
	for stall := time.Duration(0); stall < 3*diskStalledAfter; stall += testTick {
		n.stallDisks(stall, 1)
		n.stallDisks(stall-time.Second, 2, 3)
		n.runTicks(1)
	}
	q := n.query(1, "a")
	n.deliver()
	q.want(t, "query", false)
}

// The time that a write without entries has hung says nothing about the disks of the others.
func TestLeaderStepsAsideBehindAnOlderHungWrite(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.nodes[1].slow = true
	n.turn(1, func(r *Replica) { r.submitWrite(n.now, storage.GroupWrite{HardState: r.hardState}, false, nil) })
	n.runTicks(10 * testElection)
	n.propose(1, "a")
	n.deliver()
	n.runTicks(2 * testElection)
	if n.nodes[2].sm.leads == 0 && n.nodes[3].sm.leads == 0 {
		t.Error("no node took over")
	}
}

func TestRequestsThatWaitForAHungLeaderAreBounded(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.nodes[1].slow = true
	for range maxPendingWrites {
		n.propose(1, "a")
	}
	refused := 0
	count := func(err error) {
		if errors.Is(err, ErrOverloaded) {
			refused++
		}
	}
	n.query(1, "a") // its round waits for the followers
	queries := slices.Repeat([]Query{{MachineQuery: "a", Done: func(_ any, err error) { count(err) }}}, maxQueuedRequests)
	changes := slices.Repeat([]MemberChangeRequest{{MemberChange: addLearner(4), Done: count}}, maxQueuedChanges)
	for range 2 {
		n.turn(1, func(r *Replica) {
			r.handleQueries(n.now, queries)
			r.queueMemberChanges(changes)
		})
	}
	if want := maxQueuedRequests + maxQueuedChanges; refused != want {
		t.Errorf("%d requests were refused, want %d", refused, want)
	}
}

func TestLateResponsesCauseNoBurstOfAppends(t *testing.T) {
	for _, isProbed := range []bool{true, false} {
		n := newTestNet(t, 3)
		n.elect(1)
		n.drop = isolate(3)
		if isProbed {
			n.turn(1, func(r *Replica) { r.ReportUnreachable(3) })
		}
		for range maxInflightMessages + 20 {
			n.propose(1, strings.Repeat("x", maxMessageBytes/4))
			n.deliver()
		}
		response := raftpb.Message{Type: raftpb.MsgHeartbeatResp, From: 3, To: 1, Term: n.nodes[1].sm.leads}
		n.turn(1, func(r *Replica) { r.handleMessages(n.now, slices.Repeat([]raftpb.Message{response}, 1000)) })
		if sent := len(n.nodes[1].sent); sent != 1 {
			t.Errorf("probed: %v: %d appends, want 1", isProbed, sent)
		}
	}
}

func TestReportsDoNotPileUpInTheInbox(t *testing.T) {
	n := &Node{cfg: Config{Now: func() time.Duration { return 0 }}}
	g := newGroup(n, newTestNet(t, 1).nodes[1].r)
	for range 2 {
		for i := range 100 {
			g.postReport(peerReport{reportUnreachable, NodeID(i % 2)}, func(time.Duration) {})
		}
		if in, _ := g.swapInbox(ReplicaInbox{}); len(in.PostedTasks) != 2 {
			t.Errorf("%d tasks for two nodes", len(in.PostedTasks))
		}
	}
}
