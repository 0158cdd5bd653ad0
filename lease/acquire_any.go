package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// A client needs one of several equal things, such as test machines, and each has a lock. If it waited for one of them,
// another might be free all the while. If it sent an acquire for each, it might be granted several.
//
// An acquire with Any names alternatives, and is granted exactly one: the first in its order that it can get without
// overtaking a request (R40). It waits like a request for all of them, with an entry in each queue and one arrival
// number. Unlike such a request it never keeps a free lock from those behind it, because it takes that lock.
//
// The alternatives are exclusive locks of one namespace, which is also the home of the request's one-shot lease. So
// one entry decides the request, no move separates its records, and its lease holds no lock that could be mistaken for
// the grant.

// validateAny returns the problem of a malformed acquire with Any, or "".
func (cmd acquire) validateAny() string {
	if !cmd.Any {
		return ""
	}
	isUnfit := func(r *leasepb.LockRequest) bool {
		return r.Mode != modeExclusive || r.Namespace != cmd.Locks[0].Namespace
	}
	if cmd.OneShot == nil || cmd.Supersede || cmd.IsFinal || slices.ContainsFunc(cmd.Locks, isUnfit) {
		return "an acquire for any lock needs a one-shot lease, and exclusive locks of one namespace"
	}
	return ""
}

// wantsAny reports whether the request is granted only one of its locks.
func (r *queuedRequest) wantsAny() bool { return r.requestedLocks[0].isAlternative }

// firstAlternativeByName returns the same lock for all requests with the same alternatives, however they were shuffled.
func (r *queuedRequest) firstAlternativeByName() requestedLock {
	return slices.MinFunc(r.requestedLocks, func(a, b requestedLock) int { return a.lock.compare(b.lock) })
}

// keepOnlyAlternative reduces the acquire that is being applied to one of its locks.
func (s *State) keepOnlyAlternative(i int) {
	s.scratch.requestedLocks[0] = s.scratch.requestedLocks[i]
	s.scratch.requestedLocks = s.scratch.requestedLocks[:1]
}

// continueAny returns the result of an acquire with Any whose one-shot lease exists already. Such a copy of the request
// must not get a second lock.
func (s *State) continueAny(a *acquireContext) *leasepb.Result {
	if a.existingRequest != nil {
		return s.joinRequest(a)
	}
	held := slices.IndexFunc(s.scratch.requestedLocks, func(requested requestedLock) bool {
		return !requested.needsGrant
	})
	if held < 0 {
		return refuseReleasedSince()
	}
	s.keepOnlyAlternative(held)
	return s.repeatGrant(a)
}

// grantAnyOrWait decides a new request with Any.
func (s *State) grantAnyOrWait(a *acquireContext) *leasepb.Result {
	free := slices.IndexFunc(s.scratch.requestedLocks, func(requested requestedLock) bool {
		lock := s.lockRecord(requested.lock)
		return lock == nil || lock.canGrantNow(requested)
	})
	switch {
	case free >= 0:
		s.keepOnlyAlternative(free)
		return s.grantAcquire(a)
	case a.cmd.WaitMs > 0:
		return s.queueAcquire(a)
	}
	// The outcome of a transaction may still make a lock available, or change the holder in the refusal (R4).
	for _, requested := range s.scratch.requestedLocks {
		switch lock := s.lockRecord(requested.lock); {
		case lock.intent != nil && lock.intent.updatesHolder:
			return refuseReserved(lock.intent)
		case lock.isReserved() && lock.withoutIntent().canGrantNow(requested):
			return refuseReservedLock(lock)
		}
	}
	return refuseHeld(s.missingLocks())
}

// firstAvailable returns the index of the first alternative that a queued request can be granted now, or -1.
func (s *State) firstAvailable(r *queuedRequest) int {
	return slices.IndexFunc(r.requestedLocks, func(requested requestedLock) bool {
		return s.canGrantLockTo(r, &requested)
	})
}

// dequeueForGrant removes a request that can be granted from its queues, and returns the locks to grant.
func (s *State) dequeueForGrant(l *lease, r *queuedRequest) []requestedLock {
	if !r.wantsAny() {
		s.dequeueRequest(l, r, nil)
		return r.requestedLocks
	}
	i := s.firstAvailable(r)
	s.dequeueRequest(l, r, func(entry *lockEntry) {
		if entry.lock != r.requestedLocks[i].lock {
			s.recordEvent(leasepb.EventType_EVENT_CANCELLED, entry, reasonOtherLock)
		}
	})
	return r.requestedLocks[i : i+1]
}

// checkAlternatives checks that a waiting request with Any is as validateAny demands.
func (c *stateChecker) checkAlternatives(r *queuedRequest) {
	ok := c.subject("request", r.arrivalNumber)
	for _, requested := range r.requestedLocks {
		ok(requested.isAlternative == r.wantsAny(), "has both alternatives and other locks")
		if requested.isAlternative {
			ok(requested.needsGrant && requested.mode == modeExclusive && !requested.supersedes && !r.isPrepare(),
				"has a malformed alternative")
			ok(HashNamespace(requested.lock.namespace) == r.lease.HomeHash(), "has an alternative outside its home")
		}
	}
}
