package consensus

import (
	"testing"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

// idleNet runs three replicas as a Group does: each ticks at its own phase, and takes a turn only when it needs one.
// Node 1 leads.
type idleNet struct {
	*testNet
	mayWait bool // otherwise every message causes a turn
	inboxes map[NodeID]*ReplicaInbox
	states  map[NodeID]IdleState
	turns   int
}

const idleStep = testTick / 10

func newIdleNet(t *testing.T, mayWait bool) *idleNet {
	n := &idleNet{
		testNet: newTestNet(t, 3), mayWait: mayWait,
		inboxes: map[NodeID]*ReplicaInbox{1: {}, 2: {}, 3: {}}, states: map[NodeID]IdleState{},
	}
	n.elect(1)
	n.run(5 * testTick)
	return n
}

func (n *idleNet) takeTurn(id NodeID) {
	n.turns++
	node, in := n.nodes[id], n.inboxes[id]
	n.inboxes[id] = &ReplicaInbox{}
	out := node.r.ProcessInbox(n.now, in)
	if n.mayWait {
		n.states[id] = out.Idle
	}
	for _, w := range out.Writes {
		n.must(node.store.Write([]storage.GroupWrite{w.GroupWrite}, w.Sync))
		n.inboxes[id].LastDurableWrite = w.WriteNumber
	}
	for _, m := range out.Messages {
		if n.drop != nil && n.drop(m) {
			continue
		}
		if to := NodeOf(m.To); n.inboxes[to].AddMessage(n.now, &m, n.states[to]) {
			n.takeTurn(to)
		}
	}
	if out.HasMoreWork || len(out.Writes) > 0 {
		n.takeTurn(id)
	}
}

func (n *idleNet) run(duration time.Duration) {
	for range duration / idleStep {
		n.now += idleStep
		for _, id := range n.order {
			if n.now%testTick == time.Duration(id)*3*idleStep {
				n.inboxes[id].Ticks++
				n.takeTurn(id)
			}
		}
	}
}

// timeUntil runs the replicas until isDone returns true.
func (n *idleNet) timeUntil(isDone func() bool) time.Duration {
	n.t.Helper()
	began := n.now
	for !isDone() {
		if n.run(idleStep); n.now-began > time.Minute {
			n.t.Fatal("the condition never holds")
		}
	}
	return n.now - began
}

func TestR15IdleReplicasTakeTurnsOnlyAtTicks(t *testing.T) {
	const tickCount = 10 * testElection
	n := newIdleNet(t, true)
	n.turns = 0
	for range tickCount * testTick / idleStep {
		n.run(idleStep)
		if progress := n.nodes[1].r.Progress(n.now); !CanTakeOver(progress, 2) || !CanTakeOver(progress, 3) {
			t.Fatalf("the leader has the progress %+v", progress)
		}
	}
	if n.turns != 3*tickCount {
		t.Errorf("%d turns for %d ticks", n.turns, 3*tickCount)
	}
}

func TestR15WaitingForTicksDelaysNothing(t *testing.T) {
	for name, measure := range map[string]func(n *idleNet) time.Duration{
		"a read": func(n *idleNet) time.Duration {
			var o outcome
			n.inboxes[1].Queries = []Query{{MachineQuery: "a", ReceivedAt: n.now, Done: o.set}}
			n.takeTurn(1)
			return n.timeUntil(func() bool { return o.done && o.err == nil })
		},
		"a transfer": func(n *idleNet) time.Duration {
			leader := n.nodes[1].r
			n.inboxes[1].PostedTasks = []func(time.Duration){func(now time.Duration) { leader.TransferLeader(now, 2) }}
			n.takeTurn(1)
			return n.timeUntil(func() bool { return CanTakeOver(n.nodes[2].r.Progress(n.now), 1) })
		},
		"catching up after a lost append": func(n *idleNet) time.Duration {
			n.drop = isolate(3)
			n.inboxes[1].Proposals = []Proposal{{Data: []byte("a"), Done: func(any, error) {}}}
			n.takeTurn(1)
			n.drop = nil
			return n.timeUntil(func() bool { return n.nodes[3].r.log.lastIndex == n.nodes[1].r.log.lastIndex })
		},
		"the return of a follower": func(n *idleNet) time.Duration {
			n.drop = func(m raftpb.Message) bool { return m.To == 3 }
			n.run(4 * testTick)
			n.drop = nil
			return n.timeUntil(func() bool { return CanTakeOver(n.nodes[1].r.Progress(n.now), 3) })
		},
		"the end of an isolated leader": func(n *idleNet) time.Duration {
			n.drop = isolate(1)
			return n.timeUntil(func() bool { return !n.nodes[1].r.Status().IsLeading })
		},
		"the time of the last contact": func(n *idleNet) time.Duration {
			n.drop = isolate(1)
			n.run(2 * testTick)
			return n.nodes[3].r.LastContact()
		},
		"the campaign after a disconnection": func(n *idleNet) time.Duration {
			n.drop = isolate(1)
			for _, id := range []NodeID{2, 3} {
				r := n.nodes[id].r
				n.inboxes[id].PostedTasks = []func(time.Duration){func(now time.Duration) { r.PeerDisconnected(now, 1) }}
				n.takeTurn(id)
			}
			at := n.nodes[3].r.campaign.lostLeader.campaignAt
			if at == 0 {
				n.t.Error("no campaign is planned")
			}
			return at - n.now
		},
	} {
		t.Run(name, func(t *testing.T) {
			for offset := time.Duration(0); offset < testTick; offset += idleStep {
				waiting, eager := newIdleNet(t, true), newIdleNet(t, false)
				waiting.run(offset)
				eager.run(offset)
				if got, want := measure(waiting), measure(eager); got > want {
					t.Errorf("%v into the interval: %v, but %v if no message waits", offset, got, want)
				}
			}
		})
	}
}

func TestMessagesWithNewsNeedATurn(t *testing.T) {
	follower := IdleState{self: 2, leader: 1, term: 5, commit: 9, heartbeat: testTick}
	leader := IdleState{self: 1, leader: 1, term: 5, commit: 9, heartbeat: testTick}
	heartbeat := raftpb.Message{Type: raftpb.MsgHeartbeat, From: 1, To: 2, Term: 5, Commit: 9, RejectHint: idleHint}
	response := raftpb.Message{Type: raftpb.MsgHeartbeatResp, From: 2, To: 1, Term: 5}
	for name, c := range map[string]struct {
		state   IdleState
		routine raftpb.Message
		addNews func(*raftpb.Message)
	}{
		"no hint":            {follower, heartbeat, func(m *raftpb.Message) { m.RejectHint = 0 }},
		"a commit":           {follower, heartbeat, func(m *raftpb.Message) { m.Commit++ }},
		"a term":             {follower, heartbeat, func(m *raftpb.Message) { m.Term++ }},
		"another sender":     {follower, heartbeat, func(m *raftpb.Message) { m.From = 3 }},
		"another receiver":   {follower, heartbeat, func(m *raftpb.Message) { m.To = uint64(NewReplicaID(2, 1)) }},
		"a read":             {follower, heartbeat, func(m *raftpb.Message) { m.Context = []byte{1} }},
		"an append":          {follower, heartbeat, func(m *raftpb.Message) { m.Type = raftpb.MsgApp }},
		"a confirmed read":   {leader, response, func(m *raftpb.Message) { m.Context = []byte{1} }},
		"a lagging follower": {leader, response, func(m *raftpb.Message) { m.Reject = true }},
		"an acknowledgement": {leader, response, func(m *raftpb.Message) { m.Type = raftpb.MsgAppResp }},
	} {
		var in ReplicaInbox
		m := c.routine
		if in.AddMessage(0, &m, c.state) {
			t.Errorf("%s: the routine message needs a turn", name)
		}
		if c.addNews(&m); !in.AddMessage(0, &m, c.state) {
			t.Errorf("%s: the message waits", name)
		}
	}

	var in ReplicaInbox
	if in.AddMessage(0, &heartbeat, follower) || !in.AddMessage(testTick, &heartbeat, follower) {
		t.Error("without ticks, the second heartbeat must be the first to cause a turn")
	}
}
