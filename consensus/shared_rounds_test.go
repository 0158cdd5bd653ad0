package consensus

import (
	"testing"
	"time"

	"lockd/internal/overload"
)

// newPatientNet returns a group led by node 1, at which the query "patient" may wait for a tick.
func newPatientNet(t *testing.T, size int) *testNet {
	n := newTestNet(t, size)
	n.elect(1)
	n.tick(1)
	n.deliver()
	n.nodes[1].r.admission.policy = &overload.Policy{
		WindowBytes: 1 << 20, MaxAge: testTick,
		IsUrgent: func(any) bool { return true },
		Patience: func(_ time.Duration, query any) time.Duration {
			if query == "patient" {
				return testTick
			}
			return testTick - 1
		},
	}
	return n
}

func TestPatientQueryWaitsForAnotherRound(t *testing.T) {
	for name, causeRound := range map[string]func(*testNet){
		"a tick":        func(n *testNet) { n.tick(1) },
		"another query": func(n *testNet) { n.query(1, "hasty") },
		"a crowd": func(n *testNet) {
			for range maxPatientQueries - 1 {
				n.query(1, "patient")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newPatientNet(t, 3)
			for range 2 {
				patient := n.query(1, "patient")
				if sent := n.nodes[1].sent; len(sent) > 0 {
					t.Fatalf("the query has caused %+v", sent)
				}
				causeRound(n)
				patient.wantOpen(t, "before the responses")
				n.deliver()
				patient.want(t, "after the responses", false)
			}
		})
	}
}

func TestR5PatientQueryNeedsALaterRound(t *testing.T) {
	n := newPatientNet(t, 3)
	n.query(1, "patient")
	n.tick(1)
	late := n.query(1, "patient")
	n.deliver()
	late.wantOpen(t, "after the round that began before it")

	n.drop = isolate(1)
	for range 3 * testElection {
		n.tick(1)
		n.deliver()
	}
	late.wantNotLeader(t, "at a leader that is cut off")
}

// On a slow node, a round is always under way.
func TestRoundStaysDueDuringThePreviousOne(t *testing.T) {
	for name, makeDue := range map[string]func(*testNet){
		"a tick":        func(n *testNet) { n.tick(1) },
		"another query": func(n *testNet) { n.query(1, "hasty") },
	} {
		n := newPatientNet(t, 3)
		n.query(1, "hasty")
		first := n.query(1, "patient")
		makeDue(n)
		n.query(1, "patient")
		n.deliver()
		first.want(t, "after "+name, false)
	}
}

func TestOnlyVoterLetsNoQueryWait(t *testing.T) {
	newPatientNet(t, 1).query(1, "patient").want(t, "query", false)
}
