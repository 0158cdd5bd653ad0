package sim

import (
	"errors"
	"fmt"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// This file checks that the history shows a hold from its grant. Times can only be compared if all nodes have the same
// wall clock, which they do for even seeds. The other seeds show that no decision depends on that.

func (s *Sim) hasEqualClocks() bool { return s.cfg.Seed%2 == 0 }

func (s *Sim) trueWallClock() time.Time { return time.Unix(1_800_000_000, 0).Add(s.now) }

func (n *simulatedNode) wallClock() time.Time {
	if n.sim.hasEqualClocks() {
		return n.sim.trueWallClock()
	}
	return n.sim.trueWallClock().Add(n.clock.wallClockOffset)
}

// StampProposal implements consensus.ProposalStamper.
func (m *checkedMachine) StampProposal(data []byte) []byte {
	if stamper, ok := m.StateMachine.(consensus.ProposalStamper); ok {
		return stamper.StampProposal(data)
	}
	return data
}

// notePastEvent records a grant, with bounds for its time. It follows all earlier events of its group, and also those
// of its lock in the groups that had it before.
func (s *Sim) notePastEvent(group consensus.GroupID, name lockName, e *lease.Event) {
	p := &s.pastHolds
	l := p.of(name)
	if e.Type == leasepb.EventType_EVENT_ACQUIRED {
		l.grants[e.Token] = actualGrant{
			lease: e.Lease, owner: e.Owner,
			earliestMs: max(l.lastEventMs, p.lastEventMs[group]), latestMs: s.trueWallClock().UnixMilli(),
		}
	}
	l.lastEventMs = max(l.lastEventMs, e.AtUnixMs)
	p.lastEventMs[group] = max(p.lastEventMs[group], e.AtUnixMs)
}

// checkHoldTimes returns the end of a sentence if a hold cannot have had its times.
func (s *Sim) checkHoldTimes(g actualGrant, h *leasepb.PastHold) error {
	if !s.hasEqualClocks() {
		return nil
	}
	s.eventCounts["times of holds checked"]++
	switch {
	case h.AcquiredAtUnixMs < g.earliestMs:
		return fmt.Errorf("which begins at least %d ms before its grant", g.earliestMs-h.AcquiredAtUnixMs)
	case h.AcquiredAtUnixMs > g.latestMs:
		return fmt.Errorf("which begins at least %d ms after its grant", h.AcquiredAtUnixMs-g.latestMs)
	case h.EndedAtUnixMs < h.AcquiredAtUnixMs:
		return errors.New("which ends before it begins")
	}
	return nil
}
