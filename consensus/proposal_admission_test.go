package consensus

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/internal/overload"
)

// newBoundedNet returns a group whose leader, node 1, has a slow disk and a window of two entries. The data of a
// proposal is its key. Those that begin with "new" can be shed, unless they are applied already.
func newBoundedNet(t *testing.T) (*testNet, *testNode) {
	n := newTestNet(t, 3)
	n.elect(1)
	leader := n.nodes[1]
	leader.slow = true
	leader.r.admission.policy = &overload.Policy{
		WindowBytes: 2, MaxAge: 150 * time.Millisecond,
		IsUrgent: func(query any) bool { return query == "keepalive" },
		Precedence: func(data []byte) overload.Precedence {
			return map[string]overload.Precedence{"move": overload.Passes, "forget": overload.Waits}[string(data)]
		},
		Examine: func(data []byte) overload.Request {
			return overload.Request{Keys: []string{string(data)}, Shed: func() ([]byte, func(any) any) {
				if strings.HasPrefix(string(data), "new") && !slices.Contains(leader.sm.list, string(data)) {
					return nil, nil
				}
				return data, nil
			}}
		},
	}
	return n, leader
}

func (n *testNet) proposeAll(data ...string) (outcomes []*outcome) {
	for _, d := range data {
		outcomes = append(outcomes, n.propose(1, d))
	}
	return outcomes
}

// commitWindow lets the writes of node 1 return after a time, and then those of its followers.
func (n *testNet) commitWindow(after time.Duration) {
	n.now += after
	n.flush(1)
	n.deliver()
}

func TestR35OldQueueShedsOnlyNewWork(t *testing.T) {
	n, leader := newBoundedNet(t)
	// When the queue becomes too old, "new a" is applied, and "new d" is appended and not applied.
	outcomes := n.proposeAll("new a", "new b", "new c", "new d", "new e", "release", "new a", "new d", "new f")
	for range 5 {
		n.commitWindow(100 * time.Millisecond)
	}
	want := []string{"new a", "new b", "new c", "new d", "release", "new a", "new d"}
	if !slices.Equal(leader.sm.list, want) {
		t.Errorf("applied %q, want %q", leader.sm.list, want)
	}
	for i, o := range outcomes {
		if isShed := i == 4 || i == 8; !o.done || errors.Is(o.err, ErrOverloaded) != isShed {
			t.Errorf("proposal %d: %+v", i, o)
		}
	}
}

func TestR35PauseShedsNothing(t *testing.T) {
	n, leader := newBoundedNet(t)
	all := []string{"new a", "new b", "new c", "new d", "new e", "new f"}
	n.proposeAll(all...)
	n.commitWindow(time.Minute)
	n.commitWindow(time.Millisecond)
	n.commitWindow(time.Millisecond)
	if !slices.Equal(leader.sm.list, all) {
		t.Errorf("applied %q", leader.sm.list)
	}
}

func TestR35OwnProposalsPassTheQueue(t *testing.T) {
	n, leader := newBoundedNet(t)
	n.proposeAll("a", "b", "c")
	leader.sm.proposes = []Proposal{{Data: []byte("own"), Done: new(outcome).set}}
	n.turn(1, nil)
	n.commitWindow(0)
	n.commitWindow(0)
	if want := []string{"a", "b", "own", "c"}; !slices.Equal(leader.sm.list, want) {
		t.Errorf("applied %q, want %q", leader.sm.list, want)
	}
}

func TestR35MovesPassAndExpiriesOfKeysWait(t *testing.T) {
	n, leader := newBoundedNet(t)
	n.proposeAll("a", "b", "retry", "move")
	leader.sm.proposes = []Proposal{{Data: []byte("forget"), Done: new(outcome).set}}
	n.turn(1, nil)
	for range 3 {
		n.commitWindow(0)
	}
	if want := []string{"a", "b", "move", "retry", "forget"}; !slices.Equal(leader.sm.list, want) {
		t.Errorf("applied %q, want %q", leader.sm.list, want)
	}
}

func TestR35QueueEndsWithTheLeadership(t *testing.T) {
	n, _ := newBoundedNet(t)
	outcomes := n.proposeAll("a", "b", "c", "d", "e")
	n.deliver()
	n.elect(2)
	for _, o := range outcomes[2:] {
		o.wantNotLeader(t, "a proposal in the queue of a deposed leader")
	}
	n, leader := newBoundedNet(t)
	last := n.proposeAll("a", "b", "c")[2]
	leader.r.Stop(n.now)
	if !errors.Is(last.err, ErrStopped) {
		t.Errorf("a proposal in the queue of a stopped replica: %+v", last)
	}
}

func TestR35KeepalivePrecedesOtherQueries(t *testing.T) {
	n, leader := newBoundedNet(t)
	leader.busy = true
	var answered []string
	var queries []Query
	for i := range 20 {
		name := fmt.Sprint("read ", i)
		if i == 19 {
			name = "keepalive"
		}
		queries = append(queries, Query{MachineQuery: name, Done: func(any, error) {
			answered = append(answered, name)
			n.now += testTick // each query uses up a turn
		}})
	}
	n.turn(1, func(r *Replica) { r.handleQueries(n.now, queries) })
	n.drop = isolate(3)
	n.deliver()
	if want := []string{"keepalive", "read 0"}; !slices.Equal(answered, want) {
		t.Fatalf("the first turn answered %q, want %q", answered, want)
	}
	leader.busy = false
	n.turn(1, nil)
	if len(answered) != len(queries) {
		t.Errorf("further turns answered only %q", answered)
	}
}

func TestR35ConfirmedQueriesCountTowardsTheBound(t *testing.T) {
	n, leader := newBoundedNet(t)
	leader.busy = true
	refused := 0
	read := Query{MachineQuery: "read", Done: func(_ any, err error) {
		if errors.Is(err, ErrOverloaded) {
			refused++
		} else {
			n.now += testTick // each query uses up a turn
		}
	}}
	n.turn(1, func(r *Replica) { r.handleQueries(n.now, slices.Repeat([]Query{read}, 20)) })
	n.deliver()
	confirmed := len(leader.r.pendingReads.confirmedQueries)
	if confirmed == 0 {
		t.Fatal("no confirmed query waits: this tests nothing")
	}
	n.turn(1, func(r *Replica) { r.handleQueries(n.now, slices.Repeat([]Query{read}, maxQueuedRequests)) })
	if refused != confirmed {
		t.Errorf("%d queries were refused, want one for each of the %d confirmed ones", refused, confirmed)
	}
}
