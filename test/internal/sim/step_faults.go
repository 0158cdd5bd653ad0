package sim

import (
	"cmp"
	"fmt"
	"maps"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/test/internal/history"
)

// transactionSteps are the entries of two-phase commit: the first acquire, the
// operations with these names, and the two steps of an early round.
var transactionSteps = []string{
	"begin", "prepare", "decide", "finish", "finished", "drop_remote_lease", "remote_leases_dropped",
	"remote_leases_empty", earlyPrepareStep, earlyCommitStep,
}

const (
	earlyPrepareStep = "early prepare" // a Prepare whose transaction has no record yet (R44)
	earlyCommitStep  = "early commit"  // the acquire that commits, whose Finish is delayed (R45)
)

// operationName returns the name of a command's operation, such as "drop_remote_lease".
func operationName(cmd *leasepb.Command) string {
	m := cmd.ProtoReflect()
	return string(m.WhichOneof(m.Descriptor().Oneofs().ByName("op")).Name())
}

// stepFault is a fault that begins at a step of a transaction, of a move, or of a change
// of nodes.
type stepFault struct {
	stepName string
	action   func(*Sim, *simulatedNode)
	name     string
	// faultTarget is not used for transactions. needsUsedNamespace waits for a move that
	// contains one of the clients' namespaces.
	faultTarget        faultTarget
	needsUsedNamespace bool
}

// protocolStep is a step at which a planned fault can begin. move is set for moves, and
// group and node for changes of nodes. The group of an early Prepare is the transaction's home.
type protocolStep struct {
	name  string
	move  uint64
	group consensus.GroupID
	node  consensus.NodeID
}

var stepFaults = []stepFault{
	{name: "death", action: (*Sim).killForGood},
	{name: "crash", action: (*Sim).crashAndRestart},
	{name: "pause", action: (*Sim).pauseForRandomTime},
	{name: "cut off", action: (*Sim).cutOff},
	{name: "transfer", action: func(s *Sim, n *simulatedNode) {
		if n.bootID != 0 && !n.load.isPaused {
			for _, id := range n.groupIDs() {
				n.transferLeader(id, s.randomNode().id)
			}
		}
	}},
	{name: "end of all leases", action: func(s *Sim, _ *simulatedNode) { s.endSomeLeases() }},
}

// nodeStepFaults are the faults that hit a single node.
var nodeStepFaults = stepFaults[:5]

// planStepFault plans a random fault at a random step. For a transaction it hits the leader that
// applies the step, at the coordinator or at a participant.
func (s *Sim) planStepFault(faults []stepFault, steps []string, targets []faultTarget) {
	a := faults[s.rng.IntN(len(faults))]
	a.stepName, a.needsUsedNamespace = steps[s.rng.IntN(len(steps))], s.randomChance(0.7)
	if len(targets) > 0 {
		a.faultTarget = targets[s.rng.IntN(len(targets))]
	}
	s.faults.planned = &a
	s.endFaultLater(10*time.Second, func() { s.faults.planned = nil })
}

// noteStepApplied is called when the leader of a group has applied a step. It begins the
// planned fault if the step matches.
func (s *Sim) noteStepApplied(n *simulatedNode, at protocolStep) {
	s.followReplayFault(at)
	if at.name == "open move" || at.name == "commit move" { // a freeze or an activation follows
		s.startBriefMultilocks(1, 10*time.Millisecond)
	}
	a := s.faults.planned
	if a == nil || s.healedAt > 0 {
		return
	}
	if at.move != 0 && !s.suitsMoveFault(a, at) || a.stepName != at.name {
		return
	}
	n = s.nodeToHit(a, n, at)
	s.faults.planned = nil
	s.eventCounts["step fault at "+at.name]++
	s.eventCounts["step fault: "+a.name]++
	s.scheduleAfter(0, func() { a.action(s, n) })
}

// nodeToHit returns the node that a planned fault hits at a step that n has applied.
func (s *Sim) nodeToHit(a *stepFault, n *simulatedNode, at protocolStep) *simulatedNode {
	switch {
	case at.node != 0:
		s.eventCounts["faults at steps of replicas"]++
	case at.name == earlyPrepareStep && s.randomChance(0.6): // only that leader knows of the round
		return cmp.Or(s.leaderOf(at.group), n)
	case at.move == 0:
		return n
	}
	group, c := at.group, s.reference.followedMoves[at.move]
	switch a.faultTarget {
	case targetSystemLeader:
		group = routing.SystemGroup
	case targetSourceLeader:
		group = c.sourceGroup()
	case targetReceivingLeader:
		group = c.targetGroup()
	case targetChangedNode:
		return cmp.Or(s.network.nodeWithID(at.node), n)
	}
	return cmp.Or(s.leaderOf(group), n)
}

// endSomeLeases revokes about half of all leases.
func (s *Sim) endSomeLeases() {
	for _, id := range s.sortedLeases() {
		l := s.reference.leaseLifetime(id)
		if l.endedAt == 0 && s.randomChance(0.5) {
			if n := s.randomNode(); n.isServing() && !n.load.isPaused {
				s.world.History.RecordOperation(history.Operation{Client: -1, CalledAt: int64(s.now), ReturnedAt: history.NeverReturned, Kind: history.KindRevoke, Outcome: history.OutcomeUnknown, Lease: id.String()})
				n.runCommands(&leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}})
			}
		}
	}
}

// proposeDuplicate proposes an entry of a transaction or a move again, up to 30 s later.
// probability applies while proposesDuplicates is false: moves are rare, so their entries
// are duplicated in every run with faults.
func (s *Sim) proposeDuplicate(group consensus.GroupID, data []byte, probability float64) {
	if s.faults.proposesDuplicates {
		probability = 0.3
	}
	if s.cfg.WithoutFaults && s.cfg.startFaults == nil || s.healedAt > 0 || !s.randomChance(probability) {
		return
	}
	s.scheduleAfter(s.randomDuration(0, 30*time.Second), func() {
		if s.clientsEnding {
			return
		}
		for _, n := range s.nodes {
			if g := n.hostedGroups[group]; n.bootID != 0 && !n.load.isPaused && g != nil && g.status.IsLeading {
				s.eventCounts["late duplicates"]++
				switch cmd, err := lease.DecodeCommand(data); {
				case err != nil:
					s.reportViolation("an applied entry cannot be decoded again: %v", err)
				case moveOfCommand(cmd) != nil:
					s.eventCounts["late duplicates of steps of moves"]++
				case cmd.GetPrepare() != nil:
					s.noteLatePrepare(cmd.GetPrepare())
					if isEarlyRound(cmd.GetPrepare().Transaction) {
						s.eventCounts["early rounds: late duplicates of Prepares"]++
					}
				}
				g.Propose(consensus.Proposal{Data: data, Done: func(any, error) {}})
				return
			}
		}
	})
}

// intentsOfEndedTransactions returns the intents of transactions that are committed or have no
// record. It skips an intent if the home of its transaction is frozen.
func (w *referenceModel) intentsOfEndedTransactions() map[string]bool {
	found := make(map[string]bool)
	for _, r := range w.groupRecords {
		for x := range r.fullState.Intents {
			home := w.activeStateOf(x.Transaction.HomeHash)
			if home == nil {
				continue
			}
			if t := home.Transaction(x.Transaction); t == nil || t.Committed {
				found[fmt.Sprintf("%s on %s/%s", x.Transaction, x.Namespace, x.Lock)] = true
			}
		}
	}
	return found
}

// checkIntentsResolved reports intents that stay for too long after the faults, although
// their transactions were decided before. A frozen range resolves no intents (R7), so the
// check starts again after a move. It also does while a dead node is a member: a group can have no
// majority until another node has recovered.
func (s *Sim) checkIntentsResolved() {
	electedWithin, freeWithin := 4*s.electionTimeout(), 2*time.Second+2*turnsPerTimerEnd*s.cfg.turnDuration
	s.scheduleAfter(electedWithin, func() {
		s.reference.stuckIntents = s.reference.intentsOfEndedTransactions()
		s.scheduleAfter(freeWithin, func() {
			if (s.now-s.reference.lastMoveStepAt < freeWithin || !s.allNodesJoined()) && !s.clientsEnding {
				s.checkIntentsResolved()
				return
			}
			for x := range s.reference.stuckIntents {
				s.reportViolation("%s after the faults ended, the intent of %s is not resolved, although its transaction is over", electedWithin+freeWithin, x)
			}
			s.reference.stuckIntents = nil
		})
	})
}

// noteResolvedIntents removes the intents that an entry has resolved from stuckIntents.
func (w *referenceModel) noteResolvedIntents() {
	if len(w.stuckIntents) > 0 {
		left := w.intentsOfEndedTransactions()
		maps.DeleteFunc(w.stuckIntents, func(x string, _ bool) bool { return !left[x] })
	}
}
