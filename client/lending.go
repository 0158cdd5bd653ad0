package client

import (
	"context"
	"slices"
	"time"

	"lockd/api"
)

// claim is one Lock's use of one name. A nested call can borrow a name instead of acquiring it, so the claims on a
// grant form a tree. Its root belongs to the holder, the Lock that has the lease. The others belong to borrowers, which
// are Locks without a lease. All rules of lending are rules of this tree:
//
//   - A claim stays in the tree until its Lock has ended and all its borrowers have left.
//   - A shared claim lends to any number of calls. An exclusive one lends only while it has no borrower, and calls wait
//     for that turn in order. So parallel children exclude each other at any depth.
//   - A call that holds a further lock inside the lender may take a free turn out of order. The first in line may want
//     that lock too, and both would wait for ever.
//   - Once the holder has ended, no claim of its trees lends. Otherwise borrowers could keep a writer out for ever.
//   - The grant is renewed until the holder has ended and its roots have no borrowers. Whoever leaves last releases it.
//   - The loss of the grant is the loss of every Lock in its trees.
//
// A holder gets its claims only when a nested call names one of its locks, so that other locks cost nothing. Claims are
// guarded by leaseRenewer.mu, which makes lending atomic with a loss.
type claim struct {
	lock   *Lock
	holder *Lock // of the root
	mode   Mode  // in which lock has the name; a shared borrower of an exclusive grant has ModeShared
	token  uint64

	lender    *claim // nil for the root
	borrowers map[*claim]struct{}
	waiters   []*turnSeeker // the oldest first

	hasWarned bool // of a call that may wait for this claim
}

// turnSeeker is a call that wants the turn at some claims.
type turnSeeker struct {
	innermost *Lock         // of those that enclose the call
	signal    chan struct{} // makes it look again while it waits
}

// lending is the part of a Lock that nested calls need. It is guarded by leaseRenewer.mu.
type lending struct {
	claims   []*claim // one for each name; nil for a holder that no nested call has met
	hasEnded bool     // Unlock was called
	// isClosing is set for a holder that Close is about to release.
	isClosing bool
	// release is set for a holder that has ended, until its last user takes it.
	release *deferredRelease
}

// deferredRelease has the arguments of a holder's UnlockWith.
type deferredRelease struct {
	holder   *Lock
	patience context.Context
	options  UnlockOptions
}

// modeOf returns the mode of one of the names of a holder.
func (l *Lock) modeOf(i int) Mode {
	if i == 0 {
		return l.firstMode
	}
	return l.otherModes[i-1]
}

// claimOn returns the Lock's claim on a name, which it must have. leaseRenewer.mu is held.
func (l *Lock) claimOn(name api.LockName) *claim {
	if l.loans.claims == nil {
		for i, token := range l.tokens {
			l.loans.claims = append(l.loans.claims, &claim{lock: l, holder: l, mode: l.modeOf(i), token: token})
		}
	}
	return l.loans.claims[slices.Index(l.names, name)]
}

// isHeld reports whether the claim's Lock has neither ended nor been lost. leaseRenewer.mu is held.
func (c *claim) isHeld(now time.Duration) bool {
	c.lock.client.renewer.loseIfExpired(c.holder, now)
	return !c.lock.loans.hasEnded && c.lock.lostErr == nil
}

// canLend reports whether a call may borrow the claim, now or in its turn. leaseRenewer.mu is held.
func (c *claim) canLend(now time.Duration) bool {
	return c.isHeld(now) && !c.holder.loans.hasEnded && !c.holder.loans.isClosing
}

// isFreeFor reports whether it is the turn of a call, which need not be among the waiters.
func (c *claim) isFreeFor(call *turnSeeker) bool {
	return c.mode != ModeExclusive || len(c.borrowers) == 0 && c.isNext(call)
}

func (c *claim) isNext(call *turnSeeker) bool {
	return len(c.waiters) == 0 || c.waiters[0] == call || call.innermost != c.lock
}

// lend returns the claim of a new borrower.
func (c *claim) lend(borrower *Lock, mode Mode) *claim {
	lent := &claim{lock: borrower, holder: c.holder, mode: mode, token: c.token, lender: c}
	if c.borrowers == nil {
		c.borrowers = make(map[*claim]struct{})
	}
	c.borrowers[lent] = struct{}{}
	return lent
}

// removeWaiter takes a call out of the waiters, if it is among them.
func (c *claim) removeWaiter(waiter *turnSeeker) {
	if i := slices.Index(c.waiters, waiter); i >= 0 {
		c.waiters = slices.Delete(c.waiters, i, i+1)
		c.wakeNext()
	}
}

func (c *claim) wakeNext() {
	for _, waiter := range c.waiters {
		if c.isNext(waiter) {
			waiter.wake()
		}
	}
}

func wake(waiters []*turnSeeker) {
	for _, waiter := range waiters {
		waiter.wake()
	}
}

func (s *turnSeeker) wake() {
	select {
	case s.signal <- struct{}{}:
	default: // it has a signal already
	}
}

// walk visits the claim and all that were borrowed from it.
func (c *claim) walk(visit func(*claim)) {
	visit(c)
	for borrower := range c.borrowers {
		borrower.walk(visit)
	}
}

// prune removes the claim from its tree if it is finished, and then the lenders that were only waiting for it.
func (c *claim) prune() {
	for ; c.lender != nil && c.lock.loans.hasEnded && len(c.borrowers) == 0; c = c.lender {
		delete(c.lender.borrowers, c)
		c.lender.wakeNext()
	}
}

// loseBorrowers passes the loss of a holder on to the Locks in its trees. leaseRenewer.mu is held.
func (l *Lock) loseBorrowers() {
	for _, root := range l.loans.claims {
		root.walk(func(c *claim) {
			if !c.lock.loans.hasEnded && c.lock.lostErr == nil {
				c.lock.lostErr = l.lostErr
				c.lock.cancel(l.lostErr)
			}
			for _, lost := range c.lock.loans.claims { // also those on other grants
				wake(lost.waiters)
			}
		})
	}
}

// endClaims ends a Lock that has claims, and returns the releases that are due because it was the last user.
// leaseRenewer.mu is held.
func (l *Lock) endClaims(patience context.Context, o UnlockOptions) (due []*deferredRelease) {
	for _, c := range l.loans.claims {
		l.client.renewer.loseIfExpired(c.holder, l.client.clock())
	}
	l.loans.hasEnded = true
	l.cancel(nil) // the work ends before the next call gets its turn
	if !l.isBorrower {
		if o.ExitStatus != nil {
			o.ExitStatus = new(*o.ExitStatus) // the caller may reuse its variable
		}
		l.loans.release = &deferredRelease{holder: l, patience: patience, options: o}
	}
	for _, c := range l.loans.claims {
		if l.isBorrower {
			wake(c.waiters)
			c.prune()
		} else {
			c.walk(func(c *claim) { wake(c.waiters) })
		}
		if holder := c.holder; holder.loans.release != nil && !holder.isLent() {
			due, holder.loans.release = append(due, holder.loans.release), nil
		}
	}
	return due
}

func (l *Lock) isLent() bool {
	return slices.ContainsFunc(l.loans.claims, func(c *claim) bool { return len(c.borrowers) > 0 })
}

// locksToClose returns all held locks with their borrowers, and stops them from lending.
func (r *leaseRenewer) locksToClose() (locks []*Lock) {
	r.mu.Lock()
	defer r.mu.Unlock()
	isListed := make(map[*Lock]bool)
	for l := range r.held {
		l.loans.isClosing = true
		locks = append(locks, l)
		for _, root := range l.loans.claims {
			root.walk(func(c *claim) {
				if c.lock.isBorrower && !c.lock.loans.hasEnded && !isListed[c.lock] {
					isListed[c.lock] = true
					locks = append(locks, c.lock)
				}
			})
		}
	}
	return locks
}
