package consensus

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/internal/overload"
)

// newDeferringNet returns a group whose leader, node 1, may defer the proposals that begin with "late".
func newDeferringNet(t *testing.T) (*testNet, *testNode) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.nodes[1].r.admission.policy = &overload.Policy{
		WindowBytes: 1 << 20, MaxAge: testTick,
		MayDefer: func(data []byte) bool { return strings.HasPrefix(string(data), "late") },
	}
	return n, n.nodes[1]
}

func TestDeferredProposalsShareTheNextWrite(t *testing.T) {
	n, leader := newDeferringNet(t)
	leader.slow = true
	outcomes := n.proposeAll("late a", "late b")
	if len(leader.pendingWrites) != 0 {
		t.Fatalf("deferred proposals have caused %d writes", len(leader.pendingWrites))
	}
	outcomes = append(outcomes, n.propose(1, "c"))
	if len(leader.pendingWrites) != 1 {
		t.Fatalf("three proposals have caused %d writes", len(leader.pendingWrites))
	}
	n.flush(1)
	n.deliver()
	for i, want := range []string{"late a@3", "late b@4", "c@5"} {
		outcomes[i].want(t, "proposal", want)
	}
}

func TestLaterProposalsDoNotProlongADeferral(t *testing.T) {
	n, leader := newDeferringNet(t)
	due := n.now + testTick/10
	first := n.propose(1, "late a")
	n.now = due - 1
	second := n.propose(1, "late b")
	n.deliver()
	if wakeup := leader.r.ProcessInbox(n.now, &ReplicaInbox{}).NextWakeup; first.done || wakeup != due {
		t.Fatalf("the proposal is %+v, and the next turn at %v instead of %v", first, wakeup, due)
	}
	n.now = due
	n.turn(1, nil)
	n.deliver()
	first.want(t, "first proposal", "late a@3")
	second.want(t, "second proposal", "late b@4")
}

// R20: a deferred proposal was never appended, so its sender may retry it immediately.
func TestDeferredProposalFailsWithTheLeadership(t *testing.T) {
	n, leader := newDeferringNet(t)
	deferred := n.propose(1, "late a")
	heartbeat := raftpb.Message{
		Type: raftpb.MsgHeartbeat, From: n.nodes[2].r.id, To: leader.r.id, Term: leader.r.hardState.Term + 1,
	}
	n.turn(1, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{heartbeat}) })
	if _, isRefused := errors.AsType[*NotLeaderError](deferred.err); !isRefused {
		t.Errorf("got %+v", deferred)
	}
}
