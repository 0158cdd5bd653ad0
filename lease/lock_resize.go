package lease

import "lockd/lease/leasepb"

// All requests for a semaphore must name the same limit while it is in use, which would fix the limit of a busy one
// forever. So an acquire can ask to resize it. A lower limit may leave a waiter that asks for more permits than there
// are. It could never be granted, and would block the queue, so it is refused.

// resizeLock gives a permit lock another limit. Holders keep their permits. Waiting requests
// for more permits than the limit are refused, as far as the budget of the entry allows, and
// else when they are the next in the queue.
func (s *State) resizeLock(name lockName, limit int32) {
	if k := s.lockRecord(name); k == nil || k.permitLimit == 0 || k.permitLimit == limit {
		return // without any holder, the next one sets the limit
	}
	l := s.mutableLock(name)
	isLower := limit < l.permitLimit
	l.permitLimit = limit
	s.scheduleRecheck(l)
	if !isLower {
		return
	}
	var tooLarge []*lockEntry
	for p := range l.queue.allEntries {
		if len(tooLarge) == s.remainingReleases() {
			break
		}
		if l.exceedsLimit(p) {
			tooLarge = append(tooLarge, p)
		}
	}
	for _, p := range tooLarge {
		s.refuseTooLarge(p)
	}
}

// isRepeatedRequest reports whether an earlier entry of the same request has resized a lock.
// Another request may have resized it since, and its limit is the later one.
func (s *State) isRepeatedRequest(a *acquireContext, lock lockName) bool {
	attempt := attemptIDOf(a.cmd.Attempt)
	switch p, r := s.lockEntry(a.id, lock), a.existingRequest; {
	case a.isRepeat:
		return true
	case p != nil && !p.isWaiting():
		return attempt != (AttemptID{}) && p.recipients.indexOfAttempt(attempt) >= 0
	case r != nil:
		return r.attempts.indexOfAttempt(attempt) >= 0 || a.transactionID != (TransactionID{}) && r.transactionID == a.transactionID
	}
	return false
}

// exceedsLimit reports whether a queue entry asks for more permits than the lock has.
func (l *lockRecord) exceedsLimit(p *lockEntry) bool {
	return p.mode == modePermit && p.permits > l.permitLimit
}

func (s *State) refuseTooLarge(p *lockEntry) {
	s.endRequest(s.mustQueuedRequest(p.arrivalNumber), reasonResized, leasepb.Code_MODE_CONFLICT)
}
