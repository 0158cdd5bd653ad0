package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// This file adds and removes groups while clients use them. Random nodes get the requests
// of an operator, and the reference model follows every move.

const maxGroupCount = 5

// churnGroups requests a change every few seconds until the faults end.
func (s *Sim) churnGroups() {
	s.changeGroupsOnce()
	if s.randomChance(0.15) {
		s.changeGroupsOnce()
	}
	s.scheduleFault(s.randomDuration(500*time.Millisecond, 8*time.Second), s.churnGroups)
}

// changeGroupsOnce requests a change that the number of groups allows.
func (s *Sim) changeGroupsOnce() {
	t := s.reference.topology
	if t == nil {
		return
	}
	req := api.ChangeRequest{Kind: api.AddGroups, Add: 1 + s.rng.IntN(2)}
	if n := len(t.DataGroups); n > 1 && (s.randomChance(0.45) || n >= maxGroupCount) {
		req = api.ChangeRequest{Kind: api.RemoveGroup, Group: t.DataGroups[s.rng.IntN(n)].Group}
	}
	s.requestNewChange(req)
}

// requestChange sends a change request to a random node, and repeats it at others if it
// fails. The nonce is its idempotency key.
func (s *Sim) requestChange(req api.ChangeRequest, nonce []byte, tries int) {
	again := func() {
		if tries > 1 {
			s.scheduleAfter(s.randomDuration(0, 2*time.Second), func() { s.requestChange(req, nonce, tries-1) })
		}
	}
	n := s.randomNode()
	if !n.isServing() || n.load.isPaused {
		again()
		return
	}
	e, answer, err := n.clusterCore.NewChange(req, &leasepb.IdempotencyKey{Hash: nonce})
	if err != nil {
		again()
		return
	}
	n.runRequest(e, func(error) {
		id, err := answer()
		n.traceEvent("change", 0, 0, func() string { return fmt.Sprintf("%+v: %s %v", req, id, err) })
		var refused *api.RefusedError
		var unknown *api.NotFoundError
		switch {
		case err == nil && s.randomChance(0.25):
			s.scheduleAfter(s.randomDuration(0, 1500*time.Millisecond), func() { s.cancelChangeAt(s.randomNode(), id) })
		case errors.As(err, &refused), errors.As(err, &unknown):
			s.eventCounts["changes refused"]++
		case err != nil:
			again()
		}
	})
}

func (s *Sim) cancelChangeAt(n *simulatedNode, id string) {
	if !n.isServing() || n.load.isPaused {
		return
	}
	if e, _, err := n.clusterCore.NewCancelChange(id); err == nil {
		n.runRequest(e, func(error) {})
	}
}

// moveSteps are the entries of a move, in the system group and in the two data groups.
var moveSteps = []string{"open move", "freeze", "import", "commit move", "activate", "purge", "close move", "cancel move", "thaw"}

// faultTarget selects the node that a planned fault hits: the leader of a group that
// takes part in the step, or the node that joins or leaves.
type faultTarget string

const (
	targetSystemLeader    faultTarget = "leader of the system group"
	targetSourceLeader    faultTarget = "leader of the old group"
	targetReceivingLeader faultTarget = "leader of the new group"
	targetGroupLeader     faultTarget = "leader of the group"
	targetChangedNode     faultTarget = "node"
)

var moveFaultTargets = []faultTarget{targetSystemLeader, targetSourceLeader, targetReceivingLeader}

// suitsMoveFault tells whether a planned fault can happen in the move of a step. A fault at a step
// that only a failed move has makes the move fail: the new group refuses proposals for a while.
func (s *Sim) suitsMoveFault(a *stepFault, at protocolStep) bool {
	c := s.reference.followedMoves[at.move]
	if c == nil || a.needsUsedNamespace && !slices.ContainsFunc(namespaces, func(name string) bool { return lease.InRanges(c.move.Ranges, lease.HashNamespace(name)) }) {
		return false
	}
	if fails := a.stepName == "cancel move" || a.stepName == "thaw"; fails && at.name == "freeze" {
		s.faults.refusesProposalsUntil[c.targetGroup()] = s.now + 1500*time.Millisecond
	}
	return true
}
