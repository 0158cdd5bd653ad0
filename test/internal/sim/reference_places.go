package sim

import (
	"bytes"
	"math"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// This file checks that a caller which waits in rounds keeps its place, and that nobody else gets ahead (R43). It knows
// when clients sent their requests and got their responses, and sees from reads whether a request has its old place. It
// knows nothing of what leaders remember or write into entries. checkGrant then holds the grants to the resulting
// order.

const (
	// returnWithin is the time in which a caller is promised its place.
	returnWithin = 5 * time.Second
	// lateReturn is the time after which it must begin at the back.
	lateReturn = 6 * time.Second
)

// placeReference is the part of the referenceModel that follows places.
type placeReference struct {
	waitingRounds map[lease.AttemptID]waitingRound
	vacatedPlaces map[roundKey]*vacatedPlace
	// returningTo is the order of the place that the acquire of the current entry gets back, or 0.
	returningTo uint64
	appliedTerm uint64 // of the current entry
}

func newPlaceReference() placeReference {
	return placeReference{
		waitingRounds: make(map[lease.AttemptID]waitingRound), vacatedPlaces: make(map[roundKey]*vacatedPlace),
	}
}

type roundKey struct{ key, body string }

// waitingRound is a client's keyed acquire in one namespace.
type waitingRound struct {
	roundKey
	sentAt time.Duration
}

// vacatedPlace is what the last round of a key had when its wait ran out.
type vacatedPlace struct {
	order     uint64 // of its queueEntry
	term      uint64 // of the entry that ended the wait
	listedAs  listedWait
	attempt   lease.AttemptID
	wasAlone  bool // no other request shared the queue entry
	leftAt    time.Duration
	refusedAt time.Duration // when the client was told, or 0
	usedAt    time.Duration // when a later round was queued or granted, or 0
}

// listedWait identifies a request in the list of waits.
type listedWait struct {
	group         consensus.GroupID
	arrivalNumber uint64
}

// findWait returns the oldest request with which a lease waits in a namespace, or the zero value.
func (r *groupRecord) findWait(id []byte, namespace string) listedWait {
	waits, _ := r.fullState.Waits(lease.WaitListOptions{Limit: math.MaxInt})
	for _, v := range waits {
		q := v.Queue[0]
		if bytes.Equal(q.Lease, id) && v.Namespace == namespace {
			return listedWait{group: r.id, arrivalNumber: q.ArrivalNumber}
		}
	}
	return listedWait{}
}

// findCancelledWait is called before an entry is applied.
func (r *groupRecord) findCancelledWait(c *leasepb.Cancel) listedWait {
	if c == nil {
		return listedWait{}
	}
	return r.findWait(c.Lease, c.Lock.GetNamespace())
}

func attemptIDOf(a *leasepb.Attempt) lease.AttemptID {
	return lease.AttemptID{Boot: a.GetBoot(), Number: a.GetId()}
}

// noteRound is called when a node has numbered a client's command.
func (w *referenceModel) noteRound(cmd *leasepb.Command) {
	a := cmd.GetAcquire()
	isElsewhere := func(l *leasepb.LockRequest) bool { return l.Namespace != a.Locks[0].Namespace }
	if a.GetAttempt() == nil || cmd.Key == nil || slices.ContainsFunc(a.Locks, isElsewhere) {
		return
	}
	key := roundKey{key: string(cmd.Key.Hash), body: string(cmd.Key.BodyHash)}
	w.waitingRounds[attemptIDOf(a.Attempt)] = waitingRound{roundKey: key, sentAt: w.sim.now}
}

// noteRefusedRound is called when a node responds that the locks of an acquire are held.
func (w *referenceModel) noteRefusedRound(a *leasepb.Acquire) {
	attempt := attemptIDOf(a.Attempt)
	if p := w.vacatedPlaces[w.waitingRounds[attempt].roundKey]; p != nil && p.attempt == attempt {
		p.refusedAt = w.sim.now
	}
}

// followPlaces is called for each entry, before its events are checked.
func (w *referenceModel) followPlaces(r *groupRecord, cmd *leasepb.Command, o *lease.Outcome, cancelled listedWait) {
	w.returningTo = 0
	if c := cmd.GetCancel(); o.Result.Cancelled && c != nil && c.Reason == leasepb.CancelReason_CANCEL_WAIT_OVER {
		w.noteVacatedPlace(c, cancelled, len(o.Events) > 0)
	}
	isAccepted := o.Result.Code == leasepb.Code_OK || o.Result.Code == leasepb.Code_QUEUED
	if cmd.GetAcquire() == nil || !isAccepted {
		return
	}
	round := w.waitingRounds[attemptIDOf(cmd.GetAcquire().Attempt)]
	p := w.vacatedPlaces[round.roundKey]
	// A successor's first event is the end of the request whose place it takes (R33).
	if len(o.Events) > 0 && o.Events[0].Type == leasepb.EventType_EVENT_QUEUED {
		w.checkPlace(r, round, p, &o.Events[0])
	}
	if p != nil && p.usedAt == 0 {
		p.usedAt = w.sim.now
	}
}

func (w *referenceModel) noteVacatedPlace(c *leasepb.Cancel, listedAs listedWait, wasAlone bool) {
	attempt := attemptIDOf(c.Attempt)
	round, isKeyed := w.waitingRounds[attempt]
	queue := w.lockHistory(lockName{c.Lock.Namespace, c.Lock.Lock}).queue
	i := slices.IndexFunc(queue, func(q queueEntry) bool { return q.lease == lease.IDFromBytes(c.Lease) })
	if isKeyed && i >= 0 {
		w.vacatedPlaces[round.roundKey] = &vacatedPlace{
			order: queue[i].order, listedAs: listedAs, attempt: attempt, wasAlone: wasAlone, leftAt: w.sim.now,
			term: w.appliedTerm,
		}
	}
}

// checkPlace checks where a round is queued. p is nil unless an earlier round with its key has run out.
func (w *referenceModel) checkPlace(r *groupRecord, round waitingRound, p *vacatedPlace, queued *lease.Event) {
	s := w.sim
	isAllowed := p != nil && w.mayReturn(round, p)
	queue := r.fullState.Lock(queued.Namespace, queued.Lock).Queue
	i := slices.IndexFunc(queue, func(q *leasepb.Waiter) bool { return lease.IDFromBytes(q.Lease) == queued.Lease })
	if i < 0 { // the entry has granted it too, which checkGrant allows only at the head of the queue
		if isAllowed {
			w.returningTo = p.order
			s.eventCounts["returns that were granted immediately"]++
		}
		return
	}
	hasOldPlace := queue[i].AtUnixMs != w.appliedCommand.AtUnixMs
	if !hasOldPlace && p != nil && p.attempt == attemptIDOf(w.appliedCommand.GetAcquire().Attempt) {
		// A node that has missed the end of the wait sends the round again, perhaps in the same millisecond.
		hasOldPlace = p.listedAs != listedWait{} && p.listedAs == r.findWait(queued.Lease[:], queued.Namespace)
	}
	switch {
	case hasOldPlace && !isAllowed:
		s.reportViolation("R43: %s gets an earlier place for %s, and has no claim to one", queued.Owner, queued.Lock)
	case hasOldPlace:
		w.returningTo = p.order
		if i < len(queue)-1 {
			s.eventCounts["returns ahead of other waiters"]++
		}
	case p != nil && w.isPlacePromised(round, p):
		s.reportViolation("R43: %s returns after %s, and loses its place for %s",
			queued.Owner, s.now-p.leftAt, queued.Lock)
	case p != nil:
		s.eventCounts["returns to the back"]++
	}
}

// mayReturn reports whether a round can have been on its way while the place was kept for it.
func (w *referenceModel) mayReturn(round waitingRound, p *vacatedPlace) bool {
	wasLeaderLate := w.sim.isDisturbed() || w.lastDisturbedAt >= p.leftAt-lateReturn // in applying the end of the wait
	isInTime := round.sentAt <= max(p.leftAt, p.refusedAt)+lateReturn || p.refusedAt == 0 && wasLeaderLate
	return isInTime && (p.usedAt == 0 || round.sentAt <= p.usedAt)
}

func (w *referenceModel) isPlacePromised(round waitingRound, p *vacatedPlace) bool {
	isNextRound := p.wasAlone && p.refusedAt != 0 && round.sentAt >= p.refusedAt && p.usedAt == 0
	hasSameLeader := p.term == w.appliedTerm && w.lastMoveStepAt < p.leftAt
	return isNextRound && hasSameLeader && w.sim.now-p.leftAt <= returnWithin
}

// addToQueue adds a request at the back, or in the place to which it returns.
func (w *referenceModel) addToQueue(l *lockHistory, entry queueEntry) {
	if w.returningTo == 0 {
		entry.order = entry.eventIndex
		l.queue = append(l.queue, entry)
		return
	}
	entry.order = w.returningTo
	i := slices.IndexFunc(l.queue, func(q queueEntry) bool { return q.order > entry.order })
	if i < 0 {
		i = len(l.queue)
	}
	l.queue = slices.Insert(l.queue, i, entry)
}
