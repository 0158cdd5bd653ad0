package history

import (
	"cmp"
	"maps"
	"slices"

	"github.com/anishathalye/porcupine"
)

// knownGrant is a grant of a lock that an answer or another operation shows.
type knownGrant struct {
	token            int64
	lease            string
	owner            string
	requestedMode    RequestedMode // without a mode if it is unknown: lost acquires with several modes may have made the grant
	possibleAcquires []Operation   // acquires that may have made the grant: answered and lost ones
	sightings        []Operation   // operations that show the grant, answered acquires included
	slots            Slots         // empty if it has none, or if no operation shows them
	pool             []string      // nil if it has none, or if its acquire has no response
	// The grant happened in [earliestAt, latestAt]: after the call of the first possible
	// acquire, and before the answer of the first sighting.
	earliestAt, latestAt int64
	holdEnd              *holdEnd // nil if the hold cannot have ended
}

func requestedModeOf(op Operation) RequestedMode {
	w := op.Requested
	if w.Mode == "" {
		w.Mode = ModeExclusive
	}
	if w.Mode == ModePermit {
		w.Permits = max(w.Permits, 1)
	}
	return w
}

// lockHistory contains the facts about one lock that need no search.
type lockHistory struct {
	*indexedHistory
	namespace, lock string
	lockOperations  []Operation // on this lock, lists of its namespace, and revocations of its leases
	grants          []*knownGrant
	grantsByToken   map[int64]*knownGrant

	modelSteps []porcupine.Operation // the input of porcupine
}

func newLockHistory(b *indexedHistory, namespace, lock string) (*lockHistory, error) {
	f := &lockHistory{indexedHistory: b, namespace: namespace, lock: lock, grantsByToken: map[int64]*knownGrant{}}
	f.lockOperations = b.operationsOnLock(namespace, lock)
	for _, op := range f.lockOperations {
		for _, h := range f.shownHolders(op) {
			if err := f.noteSighting(op, h); err != nil {
				return nil, err
			}
		}
	}
	f.grants = slices.SortedFunc(maps.Values(f.grantsByToken), func(a, b *knownGrant) int { return cmp.Compare(a.token, b.token) })
	for _, g := range f.grants {
		if err := f.findPossibleAcquires(g); err != nil {
			return nil, err
		}
		if err := cmp.Or(f.findHoldEnd(g), f.findSlots(g)); err != nil {
			return nil, err
		}
	}
	if err := cmp.Or(f.checkBatchedAcquires(), f.checkVerifiedSlots(), f.checkRanks(), f.checkSuperseded()); err != nil {
		return nil, err
	}
	f.buildSearch()
	return f, nil
}

// checkBatchedAcquires finds an acquire of a batch that was granted twice, whatever its client was told (R31).
func (f *lockHistory) checkBatchedAcquires() error {
	grantsByOwner := map[string]*knownGrant{}
	for _, g := range f.grants {
		acquire := g.possibleAcquires[0]
		if len(g.possibleAcquires) > 1 || !acquire.IsBatched {
			continue
		}
		f.covered["batched grants"]++
		if first := grantsByOwner[acquire.Owner]; first != nil {
			return f.newViolation("R31", "one acquire was granted twice",
				acquire, first.firstSighting(), g.firstSighting())
		}
		grantsByOwner[acquire.Owner] = g
	}
	return nil
}

func (f *lockHistory) newViolation(rule, description string, ops ...Operation) error {
	return &Violation{Namespace: f.namespace, Lock: f.lock, Rule: rule, Description: description, Operations: ops}
}

// shownHolders returns the grants that an operation shows.
func (f *lockHistory) shownHolders(op Operation) (shown []Holder) {
	switch {
	case op.Outcome == OutcomeUnknown, op.Outcome == OutcomeNotDone:
		return nil
	case op.Kind == KindAcquire && op.Outcome == OutcomeGranted:
		w := requestedModeOf(op)
		return []Holder{{op.Lease, op.Owner, w.Mode, w.Permits, op.Token, op.Answer.Slots}}
	case op.Kind == KindRelease && op.Outcome == OutcomeReleased:
		return []Holder{{Lease: op.Lease, Token: op.Token}}
	case slices.Contains([]EventType{EventAcquired, EventReleased, EventExpired, EventForced}, op.EventType):
		return []Holder{{
			Lease: op.Lease, Owner: op.Owner, Mode: op.Requested.Mode, Token: op.Token, Slots: op.Answer.Slots,
		}}
	}
	for _, e := range op.Answer.EndedHolds {
		if e.Namespace == f.namespace && e.Lock == f.lock {
			shown = append(shown, Holder{Lease: op.Lease, Token: e.Token})
		}
	}
	return slices.Concat(shown, holdersInList(op, f.lock), op.Answer.Holders)
}

// holdersInList returns the holders that a list shows for a lock.
func holdersInList(list Operation, lock string) []Holder {
	if i := slices.IndexFunc(list.Answer.ListedLocks, func(l ListedLock) bool { return l.Lock == lock }); i >= 0 {
		return list.Answer.ListedLocks[i].Holders
	}
	return nil
}

// noteSighting records that op shows the grant of h.
func (f *lockHistory) noteSighting(op Operation, h Holder) error {
	g := f.grantsByToken[h.Token]
	if g == nil {
		g = &knownGrant{token: h.Token, latestAt: op.ReturnedAt}
		f.grantsByToken[h.Token] = g
	}
	if g.lease != "" && h.Lease != "" && g.lease != h.Lease {
		return f.newViolation("S2", "two leases have one token", append(g.sightings, op)...)
	}
	if g.requestedMode.Mode != "" && h.Mode != "" && g.requestedMode.Mode != h.Mode {
		return f.newViolation("S1", "one grant in two modes", append(g.sightings, op)...)
	}
	g.lease = cmp.Or(g.lease, h.Lease)
	// The acquire may be a repeat, which gives the holder another owner than that of the acquire
	// that made the grant.
	if op.Kind != KindAcquire {
		g.owner = cmp.Or(h.Owner, g.owner)
	}
	g.requestedMode.Mode = cmp.Or(g.requestedMode.Mode, h.Mode)
	g.requestedMode.Permits = cmp.Or(g.requestedMode.Permits, h.Permits)
	g.latestAt = min(g.latestAt, op.ReturnedAt)
	g.sightings = append(g.sightings, op)
	return nil
}

// findPossibleAcquires finds the acquires that may have made each grant.
func (f *lockHistory) findPossibleAcquires(g *knownGrant) error {
	var denied, retried []Operation
	for i := range f.lockOperations {
		op := &f.lockOperations[i]
		if op.Kind != KindAcquire || f.earliestCall(*op) > g.latestAt {
			continue
		}
		switch {
		case f.endedElsewhere(op) && op.Lease == g.lease && f.mayHaveRequested(op, g):
			g.possibleAcquires = append(g.possibleAcquires, *op)
		case endedBeforeAnswer(op, g):
			retried = append(retried, *op)
		case g.isAnswerOf(*op), op.Outcome == OutcomeUnknown && f.mayHaveRequested(op, g):
			g.possibleAcquires = append(g.possibleAcquires, *op)
		case op.Outcome != OutcomeGranted && op.Outcome != OutcomeUnknown && f.mayHaveRequested(op, g):
			denied = append(denied, *op)
		}
	}
	// A lost acquire without a lease or an owner fits every grant, so it rules out no other acquire.
	if slices.ContainsFunc(g.possibleAcquires, g.isTracedTo) {
		// Of the others, only a later grant to the lease is a sign of this one.
		retried = slices.DeleteFunc(retried, func(op Operation) bool { return op.Token <= g.token || op.Lease != g.lease })
	}
	if !g.isAnswered() && (!g.wasReported(EventAcquired) || g.wasReported(EventReleased) || g.wasReported(EventExpired) || g.wasReported(EventForced)) {
		g.possibleAcquires = append(g.possibleAcquires, retried...)
	}
	if len(g.possibleAcquires) == 0 {
		// An acquire that was refused or timed out must not be granted later (R13).
		return f.newViolation("R13", "a grant without an acquire, or after its acquire was refused", append(denied, g.sightings...)...)
	}
	g.earliestAt, g.requestedMode = NeverReturned, requestedModeOf(g.possibleAcquires[0])
	for _, c := range g.possibleAcquires {
		g.earliestAt = min(g.earliestAt, f.earliestCall(c))
		if requestedModeOf(c) != g.requestedMode {
			g.requestedMode = RequestedMode{}
		}
	}
	if i := slices.IndexFunc(g.possibleAcquires, g.isAnswerOf); i >= 0 {
		g.requestedMode = requestedModeOf(g.possibleAcquires[i])
	}
	return nil
}

// wasReported reports whether an event stream contained this event for the grant. The
// client must have read that stream to the end.
func (g *knownGrant) wasReported(e EventType) bool {
	return slices.ContainsFunc(g.sightings, func(op Operation) bool { return op.EventType == e })
}

// isAnswerOf reports whether an acquire was answered with this grant.
func (g *knownGrant) isAnswerOf(acquire Operation) bool {
	return acquire.Outcome == OutcomeGranted && acquire.Token == g.token
}

// isTracedTo reports whether the response, the lease or the owner of an acquire connects it with this grant.
func (g *knownGrant) isTracedTo(acquire Operation) bool {
	return g.isAnswerOf(acquire) || acquire.Lease != "" && acquire.Lease == g.lease || acquire.Owner == g.owner
}

// endedElsewhere reports whether an operation was told that its lease has ended, and the lease may have its home in
// another group than the lock. That group learns of the end later. Until then it can grant the lock, and readers
// see the holder, but the client never gets the grant (R22).
func (f *lockHistory) endedElsewhere(op *Operation) bool {
	return op.Outcome == OutcomeLeaseGone && op.Lease != "" && f.leaseLifetime(op.Lease).homeNamespace != f.namespace
}

// isAnswered reports whether an answer has told a client of the grant.
func (g *knownGrant) isAnswered() bool { return slices.ContainsFunc(g.possibleAcquires, g.isAnswerOf) }

// endedBeforeAnswer reports whether op may have made the grant g although its answer is
// another one, because the hold had ended before. A node that missed a grant repeats the
// request. If the node was disconnected for too long, the leader has released the lock, and grants
// it once more.
// Meanwhile the hold may have expired or been force-released. A request with an idempotency key
// starts again only if no client has received its grant. Otherwise it is told that the grant has ended.
func endedBeforeAnswer(op *Operation, g *knownGrant) bool {
	switch {
	case op.Kind != KindAcquire || op.Token == g.token || op.Owner != g.owner:
		return false
	case op.IsBatched:
		return op.Outcome == OutcomeNotHolder
	case op.Owner == "": // op may be one of several requests of its lease
		return op.Outcome == OutcomeGranted && op.Token > g.token && op.Lease == g.lease
	case op.IdempotencyKey != "" && slices.ContainsFunc(g.sightings, g.isAnswerOf):
		return op.Outcome == OutcomeLeaseGone || op.Outcome == OutcomeNotHolder
	}
	return op.Outcome != OutcomeUnknown && (op.IsOneShot || op.Lease == g.lease)
}

// mayHaveRequested reports whether an acquire with another answer may have requested the
// grant.
func (f *lockHistory) mayHaveRequested(op *Operation, g *knownGrant) bool {
	if g.requestedMode.Mode != "" && requestedModeOf(*op).Mode != g.requestedMode.Mode {
		return false
	}
	l := f.leaseLifetime(g.lease)
	switch {
	case op.IsOneShot && l.homeNamespace != "" && !l.isOneShot:
		return false // the lease existed before
	case op.Lease != "" && g.lease != "":
		return op.Lease == g.lease
	case op.Owner != "" && g.owner != "":
		return op.Owner == g.owner
	}
	// The answer was lost before the client knew its lease, and no operation shows the
	// owner.
	return op.Outcome == OutcomeUnknown
}

// firstSighting returns the first operation that shows a grant.
func (g *knownGrant) firstSighting() Operation {
	return slices.MinFunc(g.sightings, func(a, b Operation) int { return cmp.Compare(a.ReturnedAt, b.ReturnedAt) })
}
