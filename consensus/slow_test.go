//go:build slow

package consensus

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// R-time: when the clients' proposals exceed the limit of uncommitted bytes, the state
// machine's own proposals are still appended.
func TestRTimeClientsDoNotStarveTheStateMachine(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.drop = isolate(1)
	large := strings.Repeat("x", maxUncommittedBytes*2/3)
	n.propose(1, large)
	var client, own outcome
	n.turn(1, func(r *Replica) {
		r.queueProposals([]Proposal{
			{Data: []byte(large), RequiredTerm: r.leadership.leadingTerm, Done: client.set},
			{Data: []byte("end"), RequiredTerm: r.leadership.leadingTerm, Done: own.set, fromStateMachine: true},
		})
	})
	if !client.done || !errors.Is(client.err, ErrOverloaded) {
		t.Fatalf("a client over the limit got %+v", client)
	}
	own.wantOpen(t, "the machine's proposal")
	n.drop = nil
	for range testElection {
		n.tick()
		n.deliver()
	}
	if own.result == nil {
		t.Fatalf("the machine's proposal: %+v", own)
	}
}

func TestBacklogOfAHungFollowerIsBounded(t *testing.T) {
	for name, tt := range map[string]struct {
		prepare            func(*testNet)
		rounds, entryBytes int
	}{
		"small entries": {func(*testNet) {}, 2 * maxBacklogMessages, 1},
		"large entries": {func(*testNet) {}, 50, 1 << 20},
		"new term":      {func(n *testNet) { n.elect(2); n.elect(1) }, 2 * maxBacklogMessages, 1},
		"held Ready":    {func(n *testNet) { n.mustChange(1, addLearner(4)) }, 2 * maxBacklogMessages, 1},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNet(t, 3)
			n.elect(1)
			hung := n.nodes[3]
			hung.slow = true
			tt.prepare(n)
			for range tt.rounds {
				n.propose(1, strings.Repeat("x", tt.entryBytes))
				n.query(1, "a")
				n.runTicks(1)
			}
			messages, size := len(hung.r.durability.heldMessages), hung.r.log.cachedBytes
			if hung.r.ready.held != nil {
				inRaft := hung.r.rawNode.Ready() // the replica is of no further use
				messages += len(inRaft.Messages)
			}
			writes := len(hung.pendingWrites)
			if messages > maxBacklogMessages+10 || writes > maxBacklogWrites || size > maxBacklogBytes+2<<20 {
				t.Fatalf("%d messages, %d writes and %d bytes wait", messages, writes, size)
			}
			if hung.r.ready.held != nil {
				return
			}
			hung.slow = false
			n.flush(3)
			n.runTicks(3)
			if !slices.Equal(hung.sm.list, n.nodes[1].sm.list) {
				t.Errorf("the follower has applied %d of %d entries", len(hung.sm.list), tt.rounds)
			}
		})
	}
}
