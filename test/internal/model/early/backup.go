package early

import "lockd/test/internal/model"

// backup has the snapshots of a backup, reduced to what the restore needs to know about the first lease.
type backup struct {
	isHolding     bool
	hasHome, hasY bool

	isLive, holdsX  bool
	committedTokens [transactionCount]uint8
	y               lock
}

func (x *stepper) backupSteps() {
	if !x.HasBackups {
		return
	}
	s := &x.from
	x.step(!s.backup.isHolding, model.Chosen("the hold begins"), func(s *state) { s.backup.isHolding = true })
	for _, r := range s.rounds {
		if r.phase == proposed && r.vote != 0 && x.follows(HoldAwaitsEntry) && !s.backup.hasHome && !s.backup.hasY {
			return
		}
	}
	x.step(s.backup.isHolding && !s.backup.hasHome, eventual("home takes its snapshot", 0), func(s *state) {
		s.backup.hasHome, s.backup.isLive, s.backup.holdsX = true, s.leases[0].phase == live, s.xHolder == firstLease
		for t, record := range s.transactions {
			if record.phase == committed {
				s.backup.committedTokens[t] = record.token
			}
		}
		s.restoreIfComplete()
	})
	x.step(s.backup.isHolding && !s.backup.hasY, eventual("participant takes its snapshot", 0), func(s *state) {
		s.backup.hasY, s.backup.y = true, s.y
		s.restoreIfComplete()
	})
}

// restoreIfComplete checks what a restore would make of both snapshots, and ends the hold. A restore finishes committed
// transactions, aborts the others, and releases the locks of leases that are not live.
func (s *state) restoreIfComplete() {
	b := s.backup
	if !b.hasHome || !b.hasY {
		return
	}
	isCommitted := b.y.intent.token != 0 && b.y.intent.token == b.committedTokens[b.y.intent.transaction]
	holdsY := b.isLive && (b.y.holder == firstLease || isCommitted)
	if b.holdsX && !holdsY && !s.releasedY || holdsY && !b.holdsX && !s.releasedX {
		s.fault = halfRestored
	}
	s.backup = backup{}
}
