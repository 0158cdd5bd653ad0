//go:build slow

package consensus

import (
	"errors"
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
