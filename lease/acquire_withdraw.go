package lease

import (
	"errors"
	"slices"

	"lockd/lease/leasepb"
)

// A client gives up an acquire to which it has had no response. The acquire may be on its way, queued or granted, and
// could leave a lock with a holder that does not know it.
//
// A client withdraws an acquire by sending it again, with the same idempotency key and with Acquire.Withdrawal (R30).
// The withdrawal is routed like its acquire, so both meet in the log that stores the key, in either order. It leaves a
// withdrawn key, which refuses the copies of the acquire that are still on their way.

// ErrWithdrawn reports that the idempotency key of an acquire is withdrawn. It is also the result of the withdrawal
// itself, which is thus never mistaken for a grant.
var ErrWithdrawn = errors.New("the acquire was withdrawn")

// MakeWithdrawal turns an acquire into its withdrawal, which does not wait. Its command needs the key of the acquire.
func MakeWithdrawal(a *leasepb.Acquire) {
	a.Withdrawal, a.WaitMs = &leasepb.Withdrawal{WaitMs: a.WaitMs}, 0
}

func isWithdrawal(op operation) bool {
	cmd, isAcquire := op.(acquire)
	return isAcquire && cmd.GetWithdrawal() != nil
}

// validateWithdrawal returns the problem of a malformed withdrawal, or "". Without a key, it would acquire the locks.
func validateWithdrawal(key *leasepb.IdempotencyKey, cmd acquire) string {
	if key == nil || !isValidDelay(cmd.Withdrawal.WaitMs) {
		return "malformed withdrawal"
	}
	return ""
}

func refuseWithdrawn() *leasepb.Result {
	return refuseWith(leasepb.Code_WITHDRAWN, "use a new idempotency key to acquire the lock")
}

// withdrawKey applies a withdrawal. k is the stored record of its key, or a new one. If the result has More, the leader
// must first take back its Grants in other groups.
func (s *State) withdrawKey(cmd acquire, k keyRecord) *leasepb.Result {
	if s.followsOldRule(oldNoWithdrawals) {
		return refuseWith(leasepb.Code_INVALID, "the group's format has no withdrawals")
	}
	result := refuseWithdrawn()
	switch s.actionFor(onWithdrawal, k.state) {
	case forestallAcquire: // the acquire was refused, or has not arrived yet
		if full := s.placeUnreservedKey(&k); full != nil {
			return full
		}
	case endWait:
		s.cancelAttemptsOfKey(cmd, &k)
	case takeBackGrant:
		taken := s.takeBackKeyedGrant(&k, leasepb.CancelReason_CANCEL_CLIENT_GONE)
		if taken.Code != leasepb.Code_OK {
			return taken
		}
		if len(taken.Grants) > 0 {
			result.More, result.Lease, result.Attempt, result.Grants = true, k.lease[:], taken.Attempt, taken.Grants
		}
	}
	if k.state != keyWithdrawn {
		s.markWithdrawn(k, cmd.Withdrawal.WaitMs)
	}
	if !k.isPending() && len(k.lockEntries) == 0 && s.mayHaveKeyAtHome(&k) {
		return refuseWithoutTransaction() // the withdrawal continues at home
	}
	return result
}

// markWithdrawn stores a key as withdrawn. It lasts for the acquire's wait longer than other keys, because a node that has
// lost its leader sends the acquire again for that long.
func (s *State) markWithdrawn(k keyRecord, waitMillis int64) {
	if old := s.keyRecord(k.homeHash, k.hash); old != nil {
		s.deleteKeyRecord(old)
	}
	k.state = keyWithdrawn
	k.waitMillis = max(k.waitMillis, waitMillis) // the sends of a superseding acquire may differ in their waits
	s.rememberKey(&k)
}

// cancelAttemptsOfKey ends the waiting attempts of a pending key with WITHDRAWN. Their request keeps its place if other
// attempts of the lease share it.
func (s *State) cancelAttemptsOfKey(cmd acquire, k *keyRecord) {
	attempts, anchor := s.attemptsOfKey(cmd, k)
	for _, attempt := range attempts {
		cancel{&leasepb.Cancel{
			Lease: k.lease[:], Lock: anchor.lockRefMessage(),
			Attempt: attempt.attemptID.attemptMessage(attempt.sendCount),
			Reason:  leasepb.CancelReason_CANCEL_CLIENT_GONE,
		}}.cancelWait(s)
	}
	for i := range s.outcome.AttemptResults {
		if a := &s.outcome.AttemptResults[i]; attempts.indexOfAttempt(a.Attempt) >= 0 {
			*a = AttemptResult{
				Attempt: a.Attempt, Lease: a.Lease, refusalCode: leasepb.Code_WITHDRAWN, detail: refuseWithdrawn().Detail,
			}
		}
	}
}

// attemptsOfKey returns the attempts that wait under a pending key, and a lock by which Cancel finds them. They all
// belong to one transaction or queued request.
func (s *State) attemptsOfKey(cmd acquire, k *keyRecord) (attempts trackedAttempts, anchor lockName) {
	withKey := func(p *pendingAcquire) trackedAttempts {
		return slices.DeleteFunc(slices.Clone(p.attempts), func(attempt trackedAttempt) bool {
			return attempt.keyHash == nil || *attempt.keyHash != k.hash
		})
	}
	if l := s.leaseRecord(k.lease); l != nil {
		for t := range s.pendingTransactionsOf(l) {
			if attempts = withKey(&t.pendingAcquire); len(attempts) > 0 {
				return attempts, t.anchorLock()
			}
		}
	}
	for _, requested := range cmd.Locks {
		if entry := s.lockEntry(k.lease, newRequestedLock(requested).lock); entry != nil && entry.isWaiting() {
			r := s.mustQueuedRequest(entry.arrivalNumber)
			if attempts = withKey(&r.pendingAcquire); len(attempts) > 0 {
				return attempts, r.anchorLock()
			}
		}
	}
	return nil, lockName{}
}
