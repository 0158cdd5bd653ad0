package lease

import "lockd/lease/leasepb"

// All requests for a semaphore must name the same limit while it is in use, which would fix the limit of a busy one
// forever. So an acquire can ask to resize it. A lower limit may leave a waiter that asks for more permits than there
// are. It could never be granted, and would block the queue, so it is refused.

// resizeLock gives a permit lock another limit. Holders keep their permits. Waiting requests
// for more permits than the limit are refused, as far as the budget of the entry allows, and
// else when they are the next in the queue.
func (s *State) resizeLock(name lockName, limit int32) {
	if lock := s.lockRecord(name); lock == nil || lock.permitLimit == 0 || lock.permitLimit == limit {
		return // without any holder, the next one sets the limit
	}
	record := s.mutableLock(name)
	isLower := limit < record.permitLimit
	record.permitLimit = limit
	s.scheduleRecheck(record)
	if !isLower {
		return
	}
	var tooLarge []*lockEntry
	for entry := range record.queue.allEntries {
		if len(tooLarge) == s.remainingReleases() {
			break
		}
		if record.exceedsLimit(entry) {
			tooLarge = append(tooLarge, entry)
		}
	}
	for _, entry := range tooLarge {
		s.refuseTooLarge(entry)
	}
}

// isRepeatedRequest reports whether an earlier entry of the same request has resized a lock.
// Another request may have resized it since, and its limit is the later one.
func (s *State) isRepeatedRequest(a *acquireContext, lock lockName) bool {
	attempt := attemptIDOf(a.cmd.Attempt)
	switch entry, r := s.lockEntry(a.id, lock), a.existingRequest; {
	case a.isRepeat:
		return true
	case entry != nil && !entry.isWaiting():
		return attempt != (AttemptID{}) && entry.recipients.indexOfAttempt(attempt) >= 0
	case r != nil:
		return r.attempts.indexOfAttempt(attempt) >= 0 || a.transactionID != (TransactionID{}) && r.transactionID == a.transactionID
	}
	return false
}

// exceedsLimit reports whether a queue entry asks for more permits than the lock has.
func (l *lockRecord) exceedsLimit(entry *lockEntry) bool {
	return entry.mode == modePermit && entry.permits > l.permitLimit
}

func (s *State) refuseTooLarge(entry *lockEntry) {
	s.endRequest(s.mustQueuedRequest(entry.arrivalNumber), reasonResized, leasepb.Code_MODE_CONFLICT)
}
