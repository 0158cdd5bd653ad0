package client

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"lockd/api"
)

// A loop that restarts itself from inside its lock would pass a grant from borrower to borrower for ever, and keep
// others out. Such a call differs from one that its lender waits for only in that the lender ends without it. So after
// the holder has ended, calls first give a lender time to end if the grant has been passed on repeatedly. That pause
// grows tenfold each time, until it outlasts what is left of a round of the loop.
const (
	firstPause   = 10 * time.Millisecond
	longestPause = time.Minute
)

// claim is one Lock's use of one name. A nested call can borrow a name instead of acquiring it, so the claims on a
// grant form a tree. Its root belongs to the holder, the Lock that has the lease. The others belong to borrowers, which
// are Locks without a lease. All rules of lending are rules of this tree:
//
//   - A claim stays in the tree until its Lock has ended and all its borrowers have left.
//   - A shared claim lends to any number of calls. An exclusive one lends only while it has no borrower, and calls wait
//     for that turn in order. So parallel children exclude each other at any depth.
//   - A claim lends until its own Lock ends, so that no call waits for a Lock that waits for it.
//   - The grant is renewed until the holder has ended and its roots have no borrowers. Whoever leaves last releases it.
//   - The loss of the grant is the loss of every Lock in its trees, and fails the calls that ask to borrow from them.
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
	queue     turnQueue

	hasOutlivedLender bool
	hasWarned         bool // of a call that may wait for this claim
}

// lending is the part of a Lock that nested calls need. It is guarded by leaseRenewer.mu.
type lending struct {
	claims   []*claim // one for each name; nil for a holder that no nested call has met
	hasEnded bool     // Unlock was called
	// isClosing is set if Close, and not the user, ends the Lock.
	isClosing bool
	// release is set for a holder that has ended, until its last user takes it.
	release *deferredRelease
	// releasing counts the release of a holder from when it is due until its outcome is in lostErr. Waiting for it needs
	// no lock.
	releasing sync.WaitGroup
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
func (c *claim) isHeld() bool { return !c.lock.loans.hasEnded && c.lock.lostErr == nil }

// loss returns why the work under the claim must not continue under a new grant, or nil. That includes a loss of the
// grant after the claim's Lock has ended, which may have happened earlier unnoticed. leaseRenewer.mu is held.
func (c *claim) loss() error {
	if c.lock.loans.isClosing {
		return cmp.Or(c.lock.lostErr, ErrClosed)
	}
	return cmp.Or(c.lock.lostErr, c.holder.lostErr)
}

// loseIfExpired notices a loss that the renewer has missed, as after a pause of the process. leaseRenewer.mu is held.
func (l *Lock) loseIfExpired() {
	now := l.client.clock()
	for i := range l.names {
		l.client.renewer.loseIfExpired(l.holderOf(i), now)
	}
}

// canLend reports whether a call may borrow the claim, now or in its turn. leaseRenewer.mu is held.
func (c *claim) canLend() bool { return !c.lock.loans.hasEnded && c.loss() == nil }

func canAllLend(lenders []*claim) bool {
	return !slices.ContainsFunc(lenders, func(c *claim) bool { return !c.canLend() })
}

func (c *claim) root() *claim {
	for c.lender != nil {
		c = c.lender
	}
	return c
}

// pause returns for how long a call gives the claim's Lock time to end before it borrows. See firstPause.
func (c *claim) pause() time.Duration {
	if !c.holder.loans.hasEnded {
		return 0
	}
	generation := 0
	for ; c != nil; c = c.lender {
		if c.hasOutlivedLender {
			generation++
		}
	}
	if generation < 2 {
		return 0 // an ordinary background task
	}
	pause := firstPause
	for range generation - 2 {
		pause = min(10*pause, longestPause)
	}
	return pause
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

// walk visits the claim and all that were borrowed from it.
func (c *claim) walk(visit func(*claim)) {
	visit(c)
	for borrower := range c.borrowers {
		borrower.walk(visit)
	}
}

// end removes the claim of an ended Lock from its tree if it has no borrowers, and then the lenders that were only
// waiting for it. It returns the nearest claim that stays.
func (c *claim) end() *claim {
	for borrower := range c.borrowers {
		borrower.hasOutlivedLender = !borrower.lock.loans.hasEnded
	}
	for ; c.lender != nil && c.lock.loans.hasEnded && len(c.borrowers) == 0; c = c.lender {
		delete(c.lender.borrowers, c)
	}
	return c
}

// loseBorrowers passes the loss of a holder on to the Locks in its trees. leaseRenewer.mu is held.
func (l *Lock) loseBorrowers() {
	seekers := l.seekers()
	for _, root := range l.loans.claims {
		root.walk(func(c *claim) {
			if c.isHeld() {
				c.lock.lostErr = l.lostErr
				c.lock.cancel(l.lostErr)
				seekers = append(seekers, c.lock.seekers()...) // also those at its claims on other grants
			}
		})
	}
	dismiss(seekers...)
}

// endClaims ends a Lock that has claims, and returns the releases that are due because it was the last user.
// leaseRenewer.mu is held.
func (l *Lock) endClaims(patience context.Context, o UnlockOptions) (due []*deferredRelease) {
	l.loseIfExpired()
	l.loans.hasEnded = true
	l.cancel(nil) // the work ends before the next call gets its turn
	if !l.isBorrower {
		if o.ExitStatus != nil {
			o.ExitStatus = new(*o.ExitStatus) // the caller may reuse its variable
		}
		l.loans.release = &deferredRelease{holder: l, patience: patience, options: o}
	}
	var remaining []*claim
	for _, c := range l.loans.claims {
		remaining = append(remaining, c.end()) // all turns become free together
	}
	dismiss(l.seekers()...)
	for _, c := range remaining {
		c.passTurn()
		if holder := c.holder; holder.loans.release != nil && !holder.isLent() {
			due, holder.loans.release = append(due, holder.loans.release), nil
			holder.loans.releasing.Add(1)
		}
	}
	return due
}

// isInUse reports whether the release of a holder is not due yet. leaseRenewer.mu is held.
func (l *Lock) isInUse() bool { return !l.loans.hasEnded || l.loans.release != nil }

func (l *Lock) isLent() bool {
	return slices.ContainsFunc(l.loans.claims, func(c *claim) bool { return len(c.borrowers) > 0 })
}

// locksToClose returns all held locks with their borrowers, and stops them from lending.
func (r *leaseRenewer) locksToClose() (locks []*Lock) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for l := range r.held {
		l.loans.isClosing = !l.loans.hasEnded
		locks = append(locks, l)
		for _, root := range l.loans.claims {
			root.walk(func(c *claim) {
				if c.lock.isBorrower && !c.lock.loans.hasEnded && !c.lock.loans.isClosing {
					c.lock.loans.isClosing = true
					locks = append(locks, c.lock)
				}
			})
		}
	}
	return locks
}
