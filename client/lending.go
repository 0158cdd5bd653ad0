package client

// A reader calls a helper that takes the same shared lock, and a writer has queued in between. The helper would wait
// for the writer, and the writer for the reader. So the helper borrows the reader's grant. Only shared locks are lent.

import (
	"context"
	"slices"
	"time"

	"lockd/api"
)

// A loop that restarts itself from inside its lock would pass a grant from borrower to borrower for ever, and keep
// writers out. Such a call differs from one that its lender waits for only in that the lender ends without it. So after
// the holder has ended, calls first give a lender time to end if the grant has been passed on repeatedly. That pause
// grows tenfold each time, until it outlasts what is left of a round of the loop.
const (
	firstPause   = 10 * time.Millisecond
	longestPause = time.Minute
)

// lending is the part of a Lock that nested calls need. It is guarded by leaseRenewer.mu, which makes lending atomic
// with a loss.
//
// A holder is a Lock with a lease, and a borrower is one without. A Lock lends until it ends. A grant is renewed until
// its holder and all its borrowers have ended, and the last of them releases it. Its loss is the loss of them all.
type lending struct {
	loans     []loan             // of a borrower, one for each name; they never change
	borrowers map[*Lock]struct{} // of a holder: those that use its grant, and have not ended
	release   *deferredRelease   // is set for a holder that has ended, until its last borrower takes it

	endedAs   uint64 // the number of its Unlock among all those of the client; 0 before it
	isClosing bool   // Close, and not the user, ends the Lock

	warnedOf []api.LockName // the names for which a nested call has warned that it may wait for itself
}

// loan is a borrower's use of one name.
type loan struct{ lender, holder *Lock }

// deferredRelease has the arguments of a holder's UnlockWith.
type deferredRelease struct {
	holder   *Lock
	patience context.Context
	options  UnlockOptions
}

func (l *Lock) hasEnded() bool { return l.lending.endedAs != 0 }

// modeOf returns the mode of one of the Lock's names.
func (l *Lock) modeOf(name api.LockName) Mode {
	i := slices.Index(l.names, name)
	switch {
	case l.isBorrower:
		return l.holderOf(i).modeOf(name)
	case i == 0:
		return l.firstMode
	}
	return l.otherModes[i-1]
}

// loseIfExpired notices a loss that the renewer has missed, as after a pause of the process. leaseRenewer.mu is held.
func (l *Lock) loseIfExpired() {
	now := l.client.clock()
	for i := range l.names {
		l.client.renewer.loseIfExpired(l.holderOf(i), now)
	}
}

// isHeld reports whether the Lock has neither ended nor been lost. leaseRenewer.mu is held.
func (l *Lock) isHeld() bool {
	l.loseIfExpired()
	return !l.hasEnded() && l.lostErr == nil && !l.lending.isClosing
}

// pause returns for how long a call gives the Lock time to end before it borrows a name. See firstPause.
func (l *Lock) pause(name api.LockName) (pause time.Duration) {
	generation := 0
	for l.isBorrower {
		lender := l.lending.loans[slices.Index(l.names, name)].lender
		hasOutlivedLender := lender.hasEnded() && (!l.hasEnded() || lender.lending.endedAs < l.lending.endedAs)
		if hasOutlivedLender {
			generation++
		}
		l = lender
	}
	if !l.hasEnded() {
		return 0
	}
	for range generation - 1 { // an ordinary background task is the first generation
		pause = min(max(10*pause, firstPause), longestPause)
	}
	return pause
}

// lendTo adds one name to a new borrower.
func (l *Lock) lendTo(borrower *Lock, name api.LockName) {
	i := slices.Index(l.names, name)
	holder := l.holderOf(i)
	if holder.lending.borrowers == nil {
		holder.lending.borrowers = make(map[*Lock]struct{})
	}
	holder.lending.borrowers[borrower] = struct{}{}
	borrower.lending.loans = append(borrower.lending.loans, loan{lender: l, holder: holder})
	borrower.tokens = append(borrower.tokens, l.tokens[i])
}

// loseBorrowers passes the loss of a holder on. leaseRenewer.mu is held.
func (l *Lock) loseBorrowers() {
	for borrower := range l.lending.borrowers {
		if borrower.lostErr == nil {
			borrower.lostErr = l.lostErr
			borrower.cancel(l.lostErr)
		}
	}
}

// endLoans ends a Lock that borrows or lends, and returns the releases that are due because it was the last user.
// leaseRenewer.mu is held.
func (l *Lock) endLoans(patience context.Context, o UnlockOptions) (due []*deferredRelease) {
	l.loseIfExpired()
	l.cancel(nil)
	if !l.isBorrower {
		if o.ExitStatus != nil {
			o.ExitStatus = new(*o.ExitStatus) // the caller may reuse its variable
		}
		l.lending.release = &deferredRelease{holder: l, patience: patience, options: o}
	}
	for _, loan := range l.lending.loans {
		lent := &loan.holder.lending
		delete(lent.borrowers, l)
		if lent.release != nil && len(lent.borrowers) == 0 {
			due, lent.release = append(due, lent.release), nil
		}
	}
	return due
}

// locksToClose returns all held locks with their borrowers, and stops them from lending.
func (r *leaseRenewer) locksToClose() (locks []*Lock) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for l := range r.held {
		l.lending.isClosing = true
		locks = append(locks, l)
		for borrower := range l.lending.borrowers {
			if !borrower.lending.isClosing {
				borrower.lending.isClosing = true
				locks = append(locks, borrower)
			}
		}
	}
	return locks
}
