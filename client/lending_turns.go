package client

import (
	"container/list"
	"slices"
)

// turnQueue has the calls that wait at one claim, the oldest first. At a shared claim, they wait only for their other
// names, or for the end of a pause.
type turnQueue struct {
	all list.List // of *turnSeeker
	// overtakers repeats those that may take this turn out of order, and were last kept waiting by it. So passing the
	// turn on need not look at the others.
	overtakers list.List
}

// turnSeeker is a call that wants to borrow from some claims, from all of them in one step. Whoever frees the last of
// its turns gives it the loans, so no call wakes in vain. It is guarded by leaseRenewer.mu.
type turnSeeker struct {
	borrower  *Lock
	wants     []Want
	lenders   []*claim // one for each of wants
	innermost *Lock    // of those that enclose the call
	isPausing bool     // see claim.pause

	places     []queuePlace  // in turnQueue.all of each lender; nil unless it waits
	overtaking *queuePlace   // in turnQueue.overtakers of one lender, or nil
	done       chan struct{} // closed when it leaves the queues, with or without the loans
}

type queuePlace struct {
	queue   *list.List
	element *list.Element
}

// mayOvertakeAt reports whether the call holds a further lock inside the lender. The first in line may want that lock
// too, and both would wait for ever.
func (s *turnSeeker) mayOvertakeAt(lender *claim) bool { return s.innermost != lender.lock }

// hasTurnAt reports whether a lender is free for the call, which need not be in its queue.
func (s *turnSeeker) hasTurnAt(lender *claim) bool {
	if lender.mode != ModeExclusive {
		return true
	}
	first := lender.queue.all.Front()
	isNext := first == nil || first.Value == s || s.mayOvertakeAt(lender)
	return len(lender.borrowers) == 0 && isNext
}

// blocker returns the index of a lender that keeps the call waiting, or -1.
func (s *turnSeeker) blocker() int {
	return slices.IndexFunc(s.lenders, func(c *claim) bool { return !s.hasTurnAt(c) || s.isPausing && c.pause() > 0 })
}

// borrowIfDue gives the call all its loans or none, and reports which.
func (s *turnSeeker) borrowIfDue() bool {
	if i := s.blocker(); i >= 0 {
		s.noteBlocker(s.lenders[i])
		return false
	}
	if s.stopOvertaking(); !canAllLend(s.lenders) {
		return false
	}
	l := s.borrower
	for i, lender := range s.lenders {
		l.loans.claims = append(l.loans.claims, lender.lend(l, s.wants[i].mode()))
		l.tokens = append(l.tokens, lender.token)
	}
	s.leaveQueues()
	return true
}

// noteBlocker lists a waiting call as an overtaker only at the lender that keeps it waiting.
func (s *turnSeeker) noteBlocker(lender *claim) {
	queue := &lender.queue.overtakers
	if !s.isWaiting() || !s.mayOvertakeAt(lender) || s.hasTurnAt(lender) {
		s.stopOvertaking()
	} else if s.overtaking == nil || s.overtaking.queue != queue {
		s.stopOvertaking()
		s.overtaking = &queuePlace{queue, queue.PushBack(s)}
	}
}

func (s *turnSeeker) stopOvertaking() {
	if s.overtaking != nil {
		s.overtaking.queue.Remove(s.overtaking.element)
		s.overtaking = nil
	}
}

// joinQueues queues the call at all its lenders in one step, so that any two calls have the same order at each.
func (s *turnSeeker) joinQueues() {
	s.done = make(chan struct{})
	for _, lender := range s.lenders {
		queue := &lender.queue.all
		s.places = append(s.places, queuePlace{queue, queue.PushBack(s)})
	}
}

func (s *turnSeeker) isWaiting() bool { return s.places != nil }

func (s *turnSeeker) leaveQueues() {
	if !s.isWaiting() {
		return
	}
	for _, place := range s.places {
		place.queue.Remove(place.element)
	}
	s.places = nil
	s.stopOvertaking()
	close(s.done)
}

// dismiss ends waits without a loan. All leave first, so that none gets a turn because another has left.
func dismiss(seekers ...*turnSeeker) {
	for _, s := range seekers {
		s.leaveQueues()
	}
	for _, s := range seekers {
		for _, lender := range s.lenders {
			lender.admitFirst() // the overtakers were not waiting for s
		}
	}
}

// seekers returns the calls that wait at any of the Lock's claims.
func (l *Lock) seekers() (seekers []*turnSeeker) {
	for _, c := range l.loans.claims {
		for e := c.queue.all.Front(); e != nil; e = e.Next() {
			seekers = append(seekers, e.Value.(*turnSeeker))
		}
	}
	return seekers
}

// admitFirst lends to the first in line, if it can begin.
func (c *claim) admitFirst() bool {
	first := c.queue.all.Front()
	return first != nil && first.Value.(*turnSeeker).borrowIfDue()
}

// passTurn lends an exclusive claim that has no borrower to the first call that can begin.
func (c *claim) passTurn() {
	if c.mode != ModeExclusive || len(c.borrowers) > 0 || c.admitFirst() {
		return
	}
	// Each call leaves the list, with the turn or for the lender that still keeps it waiting.
	for len(c.borrowers) == 0 && c.queue.overtakers.Len() > 0 {
		c.queue.overtakers.Front().Value.(*turnSeeker).borrowIfDue()
	}
}
