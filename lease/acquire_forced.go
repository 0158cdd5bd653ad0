package lease

import (
	"fmt"
	"slices"

	"lockd/lease/leasepb"
)

// An operator who ends the lease of a waiting acquire wants its job not to run. Clients answer any other
// LEASE_NOT_FOUND by queueing again, so this one is marked as forced. The response can be lost, and the client's next
// request may already be on its way. The idempotency keys of the wait are therefore withdrawn (R30), and remember why.
// The lock may also have been granted just before, without the client knowing, so the key of a grant remembers it too.

// ErrForcedEnd is the ErrLeaseNotFound of such an acquire.
var ErrForcedEnd error = forcedEndError{}

type forcedEndError struct{}

func (forcedEndError) Error() string { return "an operator has ended the wait" }
func (forcedEndError) Unwrap() error { return ErrLeaseNotFound }

func refuseForced(reason string) *leasepb.Result {
	r := refuseWith(leasepb.Code_LEASE_NOT_FOUND, "do not retry")
	if reason != "" {
		r.Detail = fmt.Sprintf("%q; %s", reason, r.Detail)
	}
	r.Forced = true
	return r
}

// cancelRequestOfEndedLease cancels a queued request because its lease has ended.
func (s *State) cancelRequestOfEndedLease(l *lease, r *queuedRequest, how endCause) {
	s.endWaitOfLease(&r.pendingAcquire, how, func() { s.cancelRequest(l, r, how.reason, leasepb.Code_LEASE_NOT_FOUND) })
}

// abortTransactionOfEndedLease aborts a pending transaction because its lease has ended.
func (s *State) abortTransactionOfEndedLease(l *lease, t *transaction) {
	s.endWaitOfLease(&t.pendingAcquire, l.endRecord.endCause(), func() {
		s.abortTransaction(l, t, AttemptResult{refusalCode: leasepb.Code_LEASE_NOT_FOUND})
	})
}

// endWaitOfLease calls refuse, which must refuse all attempts of p and drop their keys. It makes that final if the
// lease was ended by force.
func (s *State) endWaitOfLease(p *pendingAcquire, how endCause, refuse func()) {
	if how.eventType != leasepb.EventType_EVENT_FORCED || s.followsOldRule(oldForcedWaitsBeginAnew) {
		refuse()
		return
	}
	attempts, longestWait := slices.Clone(p.attempts), int64(0)
	for _, attempt := range attempts {
		longestWait = max(longestWait, attempt.waitMillis)
	}
	keys := convertAll(attempts.distinctKeys(p.lease), func(ref keyRef) *keyRecord {
		return s.keyRecord(ref.homeHash, ref.hash)
	})
	firstResult := len(s.outcome.AttemptResults)
	refuse()
	for i := firstResult; i < len(s.outcome.AttemptResults); i++ {
		if a := &s.outcome.AttemptResults[i]; attempts.indexOfAttempt(a.Attempt) >= 0 {
			a.isForced, a.cancelReason = true, how.reason
		}
	}
	for _, k := range keys {
		if !k.isNumbered() {
			k.wasForced = true
			s.markWithdrawn(*k, longestWait)
		}
	}
}

// noteForcedGrants marks the keys under which a one-shot lease was granted locks that it now loses. Other leases need
// no mark, because their clients cannot queue again without noticing the end.
func (s *State) noteForcedGrants(l *lease, held []*lockEntry, how endCause) {
	if how.eventType != leasepb.EventType_EVENT_FORCED || !l.isOneShot || s.followsOldRule(oldForcedWaitsBeginAnew) {
		return
	}
	for _, entry := range held {
		for _, recipient := range entry.recipients {
			k := s.keyRecord(l.id.HomeHash(), recipient.attemptID.sessionKey()) // the inverse of recipientID
			if k != nil && k.state == keyDone && k.lease == l.id && !k.isNumbered() && !k.wasForced {
				k.wasForced = true
				s.setKeyRecord(k)
			}
		}
	}
}
