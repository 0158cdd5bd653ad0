package sim

// New seeds have found these faults in the simulator itself: it reported violations in correct runs. A seed gives
// another run after each change of the code, so each test sets up its case directly.

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/test/internal/history"
)

// newIdleSimulation returns a simulation with a reference model and without nodes.
func newIdleSimulation() *Sim {
	s := newSimulation(Config{})
	s.reference = newReferenceModel(s)
	return s
}

func TestReferenceModelFollowsTimersThroughMoves(t *testing.T) {
	const ttl = 10 * time.Second
	id := lease.NewID("jobs", [12]byte{1})
	timer := lease.TimerID{Kind: lease.TimerLease, Lease: id}
	type step func(*referenceModel)
	start := func(group consensus.GroupID, by *leasepb.Command) step {
		return func(w *referenceModel) {
			w.appliedCommand = by
			w.noteTimerChange(w.groupRecord(group), &lease.TimerChange{ID: timer, Duration: ttl})
		}
	}
	checkpoint := func(group consensus.GroupID, remaining time.Duration) step {
		return func(w *referenceModel) { w.noteCheckpoint(w.groupRecord(group), timer, remaining) }
	}
	wait := func(d time.Duration) step { return func(w *referenceModel) { w.sim.now += d } }
	var (
		create        = start(1, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{}}})
		thaw          = start(1, &leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{}}})
		activate      = start(2, &leasepb.Command{Op: &leasepb.Command_Activate{Activate: &leasepb.Activate{}}})
		promise       = func(w *referenceModel) { w.notePromise(id, w.sim.now, ttl) }
		proposeExpiry = func(w *referenceModel) { w.leaseLifetime(id).isExpireProposed = true }
		expire        = func(w *referenceModel) { w.checkExpiry(id) }
	)
	for _, c := range []struct {
		name        string
		steps       []step
		isViolation bool
	}{
		{"a late checkpoint of the old group", []step{activate, promise, checkpoint(1, ttl/2)}, false},
		{"a short checkpoint of the new group", []step{activate, promise, checkpoint(2, ttl/2)}, true},
		{"a checkpoint from before a thaw", []step{wait(ttl / 2), thaw, checkpoint(1, ttl/2), wait(ttl / 2), expire}, false},
		{"an expiry from before a thaw", []step{wait(ttl), proposeExpiry, thaw, expire}, false},
		{"an early expiry after a thaw", []step{wait(ttl), thaw, wait(ttl / 2), expire}, true},
		{"a promise that a checkpoint covers from now on", []step{checkpoint(1, ttl), wait(time.Second), promise}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newIdleSimulation()
			create(s.reference)
			for _, do := range c.steps {
				do(s.reference)
			}
			if (s.violation != nil) != c.isViolation {
				t.Errorf("violation: %v, want one: %v", s.violation, c.isViolation)
			}
		})
	}
}

// A group can be removed before it has discarded the chunks of a cancelled move.
func TestRemovedGroupMayKeepAStagedRange(t *testing.T) {
	s := newIdleSimulation()
	w, r := s.reference, s.reference.groupRecord(2)
	move := &leasepb.Move{Number: 1, Ranges: []*leasepb.HashRange{{Last: 100}}}
	chunk := &leasepb.Import{Move: move, Chunk: []byte("first")}
	o := r.fullState.Apply(1, 1, &leasepb.Command{Format: lease.Format, Op: &leasepb.Command_Import{Import: chunk}})
	if r.fullState.Stats().OpenMoves != 1 {
		t.Fatalf("nothing is staged: %v", o.Result)
	}
	w.topology = &routing.Topology{DataGroups: []*shardpb.Group{{Group: 2}}}
	if w.checkGroupsEmpty() == nil {
		t.Error("the staged range of a group that stays is not reported")
	}
	w.topology = &routing.Topology{}
	w.checkRemovedGroup(r)
	if err := w.checkGroupsEmpty(); err != nil || s.violation != nil {
		t.Errorf("after the removal: %v, %v", err, s.violation)
	}
}

func TestDiscardOfAnEarlierLeaderMayBeDropped(t *testing.T) {
	s := newIdleSimulation()
	move := &leasepb.Move{Number: 1, Ranges: []*leasepb.HashRange{{Last: 100}}}
	cmd := &leasepb.Command{Format: lease.Format, Term: 1, Op: &leasepb.Command_Discard{Discard: &leasepb.Discard{Move: move}}}
	s.reference.applyNewEntry(s.reference.groupRecord(1), consensus.Entry{Index: 1, Term: 2, Data: marshal(t, cmd)})
	if s.violation != nil || s.eventCounts["stale steps refused"] != 1 {
		t.Errorf("violation: %v, events: %v", s.violation, s.eventCounts)
	}
}

// A paused node can still believe that it leads.
func TestLeaderOfTheLatestTermSpeaksForItsGroup(t *testing.T) {
	s := newIdleSimulation()
	for _, term := range []uint64{2, 4, 3} {
		replica := &replicaShell{status: consensus.ReplicaStatus{IsLeading: true, Term: term}}
		s.nodes = append(s.nodes, &simulatedNode{bootID: 1, hostedGroups: map[consensus.GroupID]*replicaShell{1: replica}})
	}
	if got := s.leaderOf(1).hostedGroups[1].status.Term; got != 4 {
		t.Errorf("got the leader of term %d, want 4", got)
	}
}

func TestNoVoterIsLostBeforeTheClusterIsFormed(t *testing.T) {
	if newIdleSimulation().canLoseVoter() {
		t.Error("a cluster without a topology can lose a voter")
	}
}

// Without its replacement, the dead node could not be removed, and the run would never drain.
func TestDeadNodeIsReplacedAfterTheFaults(t *testing.T) {
	const faults = 6 * time.Second
	r, err := simulate(t, Config{
		Seed: 1, FaultDuration: faults, WithoutFaults: true, NodeCount: 3, GroupCount: 1,
		startFaults: func(s *Sim) {
			s.scheduleAfter(faults-time.Nanosecond, func() { s.replaceDeadNode(s.nodes[0]) })
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if n := r.EventCounts["nodes that joined"]; n != 1 {
		t.Errorf("%d nodes joined, want 1", n)
	}
}

// Work that is left at the end of drainTimeout is a violation, unless a move has just ended.
func TestRunSettlesAfterALateMove(t *testing.T) {
	for _, hasLateMove := range []bool{true, false} {
		_, err := Run(Config{
			Seed: 1, FaultDuration: 3 * time.Second, WithoutFaults: true, NodeCount: 3, GroupCount: 1, ClientCount: 1,
			clientScript: func(c *simulatedClient) {
				c.lookUntilHealed()
				for !c.sim.clientsEnding {
					c.Sleep(10 * time.Millisecond)
				}
				c.Sleep(drainTimeout - time.Second)
				if hasLateMove {
					c.sim.reference.lastMoveStepAt = c.sim.now
				}
				c.Sleep(2 * time.Second)
			},
		})
		if (err == nil) != hasLateMove {
			t.Errorf("with a late move: %v; got %v", hasLateMove, err)
		}
	}
}

// Until a dead node is replaced, a group may lack the majority that it needs to resolve an intent.
func TestIntentMayStayWhileADeadNodeIsAMember(t *testing.T) {
	s := newIdleSimulation()
	s.reference.topology = &routing.Topology{Nodes: []*shardpb.Node{{Id: 1}}} // and no machine is in service
	keepIntentFor := func(d time.Duration) {
		for end := s.now + d; s.now < end && s.violation == nil; {
			s.reference.stuckIntents = map[string]bool{"a transaction on jobs/one": true}
			s.runEventsUntil(s.now+100*time.Millisecond, nil)
		}
	}
	s.checkIntentsResolved()
	keepIntentFor(time.Minute)
	if s.violation != nil {
		t.Fatalf("while the dead node is a member: %v", s.violation)
	}
	s.reference.topology = &routing.Topology{}
	keepIntentFor(time.Minute)
	if s.violation == nil {
		t.Error("the intent is not reported after the dead node was removed")
	}
}

// No peer could detect what the only voter of a group has lost. So a disk is not reverted if a group
// has a single voter at that time, or had one when the copy was made.
func TestDiskOfAnOnlyVoterIsNotReverted(t *testing.T) {
	i := slices.IndexFunc(randomFaults, func(f randomFault) bool { return f.name == "disk rollback" })
	copyNow := randomFaults[i].begin // and revert within 8 s
	hasRevertedDisk := func(n *simulatedNode) bool { return n.disk.newestStore != nil }
	revertNow := func(s *Sim) { s.nodes[0].revertDisk(s.nodes[0].disk.store.CopyDurable()) }
	for _, c := range []struct {
		name       string
		fault      func(*Sim)
		voters     int // while fault runs; 3 before and after
		isReverted bool
	}{
		{"copy with three voters", copyNow, 3, true},
		{"copy with one voter", copyNow, 1, false},
		{"revert with three voters", revertNow, 3, true},
		{"revert with one voter", revertNow, 1, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			isReverted := false
			_, err := Run(Config{
				Seed: 1, FaultDuration: 14 * time.Second, WithoutFaults: true,
				NodeCount: 3, GroupCount: 1, ClientCount: 1,
				clientScript: func(client *simulatedClient) {
					s := client.sim
					client.Sleep(5 * time.Second) // the groups have leaders by then
					status := &s.leaderOf(1).hostedGroups[1].status
					voters := status.Voters
					status.Voters = voters[:c.voters]
					c.fault(s)
					status.Voters = voters
					for s.healedAt == 0 && !isReverted {
						isReverted = slices.ContainsFunc(s.nodes, hasRevertedDisk)
						client.Sleep(50 * time.Millisecond)
					}
					client.lookUntilHealed()
				},
			})
			if err != nil || isReverted != c.isReverted {
				t.Errorf("a disk was reverted: %v, want %v; error: %v", isReverted, c.isReverted, err)
			}
		})
	}
}

// A learner can be promoted for entries that it acknowledged before its disk was reverted.
func TestNewVoterIsCheckedAgainstItsNewestDisk(t *testing.T) {
	withLog := memstore.New()
	writes := []storage.GroupWrite{{Group: 1, Entries: []raftpb.Entry{{Index: 1, Term: 1}}}}
	if err := withLog.Write(writes, true); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name        string
		disk        simulatedDisk
		isViolation bool
	}{
		{"no log", simulatedDisk{store: memstore.New()}, true},
		{"a log before the revert", simulatedDisk{store: memstore.New(), newestStore: withLog}, false},
		{"no log before the revert", simulatedDisk{store: memstore.New(), newestStore: memstore.New()}, true},
	} {
		s := newIdleSimulation()
		s.network.sim = s
		s.nodes = []*simulatedNode{{sim: s, id: 1}, {sim: s, id: 2, disk: c.disk}}
		leader := &replicaShell{node: s.nodes[0], id: 1}
		leader.checkNewVoter(2)
		if (s.violation != nil) != c.isViolation {
			t.Errorf("%s: violation: %v, want one: %v", c.name, s.violation, c.isViolation)
		}
	}
}

// A learner can delete its replica of a removed group before the leader applies its promotion.
func TestNewVoterOfARemovedGroupNeedsNoLog(t *testing.T) {
	const kept, removed, unknown = 1, 2, 3
	cases := map[consensus.GroupID]bool{routing.SystemGroup: true, kept: true, removed: false, unknown: true}
	for group, isViolation := range cases {
		s := newIdleSimulation()
		s.network.sim = s
		s.reference.topology = &routing.Topology{DataGroups: []*shardpb.Group{{Group: kept}}, LastGroupID: removed}
		s.nodes = []*simulatedNode{{sim: s, id: 1}, {sim: s, id: 2, disk: simulatedDisk{store: memstore.New()}}}
		leader := &replicaShell{node: s.nodes[0], id: group}
		leader.checkNewVoter(2)
		if (s.violation != nil) != isViolation {
			t.Errorf("group %d: violation: %v, want one: %v", group, s.violation, isViolation)
		}
	}
}

// The checker would take an owner that two requests share for the name of one of them.
func TestSharedOwnerOfAHolderIsNotRecorded(t *testing.T) {
	view := &leasepb.LockView{Holders: []*leasepb.Holder{{Owner: "a"}, {Owner: "b-twice"}}}
	if holders := toHistoryHolders(view); holders[0].Owner != "a" || holders[1].Owner != "" {
		t.Errorf("recorded %v", holders)
	}
}

// An acquire that joins the waiting request of its lease gives the queue entry its own owner (R28). When its wait is
// over, the entry stays for the earlier request.
func TestRefusedAcquireMayLeaveAnEntryThatItJoined(t *testing.T) {
	id := lease.NewID("jobs", [12]byte{1})
	cmd := &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{Lease: id[:]}}}
	for queuedBy, isViolation := range map[string]bool{"earlier": false, "refused": true} {
		s := newIdleSimulation()
		first := s.trackedAcquire(queuedBy)
		first.queueEntryCount = 1
		l := &lockHistory{queue: []queueEntry{{lease: id, acquire: first}}}
		s.reference.checkUpdate(lockName{"jobs", "one"}, l, s.trackedAcquire("refused"), &lease.Event{Lease: id})
		s.checkAnswer(&simulatedNode{}, cmd, "refused", &requestOutcome{kind: history.OutcomeBlocked})
		if (s.violation != nil) != isViolation {
			t.Errorf("the %s acquire has made the entry: violation %v, want %t", queuedBy, s.violation, isViolation)
		}
	}
}

// A displaced node is no member any more, but it is a voter until its successor has caught up.
func TestNoSecondVoterOfThreeDiesBesideADisplacedOne(t *testing.T) {
	tell(t, 3, machineSettings{}, func(s *story) {
		old, other := s.founders[2], s.founders[0]
		var successor *simulatedNode
		s.do(func() { s.switchOffForGood(old); successor = s.startTwin(old) })
		s.waitUntil("the successor is a member", func() bool { return s.isMember(successor) })
		s.do(func() { successor.crashProcess("killed") })
		s.waitUntil("no group changes its members", s.canLoseVoter)
		s.do(func() {
			if !s.canLoseMachine(successor) {
				s.reportViolation("the simulator spares a successor that no group needs")
			}
			s.killForGood(other)
			s.destroyDisk(other)
			s.returnToService(old) // until a peer refuses it
			s.stopIfSpare(other)
			if other.isOutOfService {
				s.reportViolation("the simulator has destroyed two of three voters")
			}
			successor.startProcess()
		})
		s.waitUntilSettled()
	})
}
