package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/test/internal/history"
)

// groupLoss destroys two of five nodes, and then acts as the operator: it resets the groups that have lost their
// majority, and removes the nodes.
type groupLoss struct {
	sim        *Sim
	closedFor  time.Duration
	afterReset func()
	lostNodes  []string
	lostGroups []consensus.GroupID
}

// begin chooses two voters of the group that has a namespace.
func (l *groupLoss) begin(namespace string) {
	s := l.sim
	voters := func(id consensus.GroupID) []consensus.NodeID { return s.leaderOf(id).hostedGroups[id].status.Voters }
	if !s.canLoseVoter() || len(voters(routing.SystemGroup)) < 5 {
		s.scheduleFault(100*time.Millisecond, func() { l.begin(namespace) })
		return
	}
	t := s.reference.topology
	spared := s.rng.IntN(3)
	victims := slices.Clone(voters(t.Ring.GroupForHash(lease.HashNamespace(namespace))))
	victims = slices.Delete(victims, spared, spared+1)
	for _, g := range t.DataGroups {
		id := consensus.GroupID(g.Group)
		if slices.Contains(voters(id), victims[0]) && slices.Contains(voters(id), victims[1]) {
			l.lostGroups = append(l.lostGroups, id)
		}
	}
	for _, id := range victims {
		l.lostNodes = append(l.lostNodes, t.NodeName(id))
		s.switchOffForGood(s.network.nodeWithID(id))
	}
	s.scheduleAfter(s.randomDuration(500*time.Millisecond, 2*time.Second), l.resetNextGroup)
}

func (l *groupLoss) resetNextGroup() {
	s := l.sim
	isReset := func(id consensus.GroupID) bool { return s.reference.topology.Group(id) == nil }
	if l.lostGroups = slices.DeleteFunc(l.lostGroups, isReset); len(l.lostGroups) == 0 {
		for _, name := range l.lostNodes {
			s.removeNode(name)
		}
		l.afterReset()
		return
	}
	change := &shardpb.Change{
		Kind: shardpb.ChangeKind_CHANGE_RESET_GROUP, Group: uint64(l.lostGroups[0]), Lost: l.lostNodes,
		ClosedMs: l.closedFor.Milliseconds(), FirstCounter: lease.CounterJump,
		Nonce: fmt.Appendf(nil, "reset %10d", l.lostGroups[0]),
	}
	for _, n := range s.nodes {
		change.Founders = append(change.Founders, uint64(n.id))
	}
	op := &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: change}}
	n := s.randomNode()
	e, _, err := n.clusterCore.NewSystemRequest(&shardpb.SystemCommand{Op: op})
	if err != nil {
		s.reportViolation("node %d cannot request a reset: %v", n.id, err)
		return
	}
	// The topology shows whether the request has succeeded.
	n.runRequest(e, func(error) { s.scheduleAfter(s.randomDuration(0, 300*time.Millisecond), l.resetNextGroup) })
}

// contendFromEveryHome starts keyed acquires of one lock, under leases of all namespaces. Those that wait are resent
// by their nodes, with the tickets from before a reset.
func (s *Sim) contendFromEveryHome(namespace string, wait time.Duration) {
	for i, home := range slices.Repeat(namespaces, 6) {
		(&simulatedClient{sim: s}).startScript(func(c *simulatedClient) {
			owner := fmt.Sprintf("contender-%06d", i)
			create := &leasepb.CreateLease{Namespace: home, New: &leasepb.NewLease{TtlMs: 5000}}
			cmd := &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: create}}
			created := c.sendCommand(c.randomNodeIndex(), cmd, 0, 0, owner)
			if created.kind != history.OutcomeDone {
				return
			}
			c.sendCommand(c.randomNodeIndex(), &leasepb.Command{
				Key: &leasepb.IdempotencyKey{Hash: []byte(owner), BodyHash: []byte(owner)},
				Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
					Lease: created.result.Lease, Owner: owner, WaitMs: wait.Milliseconds(),
					Locks: []*leasepb.LockRequest{{Namespace: namespace, Lock: pacedLockName, Permits: 1}},
				}},
			}, wait, 0, owner)
		}, 0)
	}
}

// resetScenario describes runs in which groups are lost under the usual clients.
type resetScenario struct {
	closedFor, contendersWait time.Duration
	startClients              func(*Sim) // further ones; it may be nil
	afterReset                func(*Sim)
	mustExercise              []string
}

func (r resetScenario) run(t *testing.T, seeds uint64) {
	total := make(history.Counts)
	isMissing := func(counter string) bool { return total[counter] == 0 }
	for seed := uint64(1); seed <= seeds || slices.ContainsFunc(r.mustExercise, isMissing); seed++ {
		if seed > seeds+20 {
			t.Fatalf("the runs did not exercise all of %q: %v", r.mustExercise, total)
		}
		result, err := simulate(t, Config{
			Seed: seed, NodeCount: 5, GroupCount: 3 + int(seed%4), ReplicationFactor: 3,
			FaultDuration: r.closedFor + 12*time.Second,
			startFaults: func(s *Sim) {
				loss := &groupLoss{sim: s, closedFor: r.closedFor, afterReset: func() { r.afterReset(s) }}
				namespace := s.randomNamespace()
				if r.startClients != nil {
					r.startClients(s)
				}
				s.scheduleFault(5*time.Second, func() { s.contendFromEveryHome(namespace, r.contendersWait) })
				s.scheduleFault(5480*time.Millisecond, func() { s.startBriefMultilocks(6, 20*time.Millisecond) })
				s.scheduleFault(5500*time.Millisecond, func() { loss.begin(namespace) })
			},
		})
		if err != nil {
			t.Errorf("%v", err)
		}
		total.Add(result.EventCounts)
	}
}

// Requests outlast the closed time. In every other run, the usual faults disturb the rest of the reset.
func TestR26GroupResets(t *testing.T) {
	resetScenario{
		closedFor: 6 * time.Second, contendersWait: 20 * time.Second,
		afterReset: func(s *Sim) {
			if s.cfg.Seed%2 == 0 {
				s.scheduleFault(0, s.injectFaults)
			}
		},
		mustExercise: []string{
			"groups reset", "holders in lost groups", "leases ended by a reset", "early rounds: intents at a reset",
		},
	}.run(t, seedCount(60))
}

func TestR38ClosedGroupIsQuiet(t *testing.T) {
	const counter = "quiet times with Drops for a closed group"
	const clientsLeaveWithin = 45 * time.Second
	resetScenario{
		closedFor: clientsLeaveWithin + quietWindow, contendersWait: time.Second,
		afterReset: func(s *Sim) {
			s.clientsPausedUntil = s.now + clientsLeaveWithin + quietWindow
			s.scheduleAfter(clientsLeaveWithin-time.Second, func() {
				if s.pausedClients < s.runningScripts {
					return // a client is still retrying
				}
				s.expectQuiet()
				for _, r := range s.reference.groupRecords {
					if r.fullState.Stats().EndedLeases > 5 {
						s.eventCounts[counter]++
					}
				}
			})
		},
		mustExercise: []string{counter},
	}.run(t, seedCount(30))
}
