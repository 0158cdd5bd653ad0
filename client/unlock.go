package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// unlockTimeout bounds the time for which Unlock tries to reach a node.
const unlockTimeout = 10 * time.Second

// Unlock releases the lock, even if its context has ended. It returns ErrLost if the
// lock was not held to the end, so that the work may have overlapped with that of
// another holder. Any other error means that no node has confirmed the release: then
// others get the lock when its TTL is over. A second call returns the same as the
// first one.
//
// If nested calls still borrow the lock, Unlock returns immediately. The lock is renewed until the last of them calls
// Unlock, which releases it with this call's report, and returns the result. The Unlock of any other borrower sends no
// request, so it knows only of a loss that the client has noticed.
func (l *Lock) Unlock() error { return l.UnlockWith(context.Background(), UnlockOptions{}) }

// UnlockWithStatus is Unlock with a report of how the work ended, which goes into the history of each lock. The status
// is that of a process: 0 is a success, and a number outside 0 to 255 becomes 255. The reason may be empty. It is cut
// to one line of 256 bytes of UTF-8, and everybody who may read the lock can see it.
//
// If a lock was or might be lost, the status 0 becomes 124. With several locks, ruling that out costs a request.
//
// The report never prevents the release: if a node refuses it, the lock is released without it. Only the first call of
// Unlock, UnlockWithStatus or UnlockWith counts, so a deferred Unlock may follow.
func (l *Lock) UnlockWithStatus(status int, reason string) error {
	return l.UnlockWith(context.Background(), UnlockOptions{ExitStatus: &status, Reason: reason})
}

// UnlockOptions are for Lock.UnlockWith. The zero value releases as Unlock does.
type UnlockOptions struct {
	// ExitStatus, unless it is nil, and Reason are reported as by UnlockWithStatus.
	ExitStatus *int
	Reason     string
	// EndHold gives up the rest of the lock's Hold, so that another client can repeat the work immediately. It has no
	// effect if a lock was or might be lost.
	EndHold bool
	// MaxOutage is for how long the release is retried while no node serves it, if that is longer than Unlock would.
	// A cluster without a majority expires no lease, so even a late release can record the ExitStatus.
	MaxOutage time.Duration
}

// UnlockWith is Unlock with options. Cancelling ctx does not prevent the release: it only ends the extra time of
// MaxOutage.
func (l *Lock) UnlockWith(ctx context.Context, o UnlockOptions) error {
	l.unlockOnce.Do(func() { l.unlockErr = l.end(ctx, o) })
	return l.unlockErr
}

// end ends the Lock's use of its names, and releases the grants that have no other user.
func (l *Lock) end(ctx context.Context, o UnlockOptions) error {
	mu := &l.client.renewer.mu
	mu.Lock()
	l.client.renewer.unlocks++
	l.lending.endedAs = l.client.renewer.unlocks
	if !l.isBorrower && len(l.lending.borrowers) == 0 {
		mu.Unlock()
		return l.releaseGrant(ctx, o)
	}
	due := l.endLoans(ctx, o)
	err := l.lostErr
	mu.Unlock()
	if l.rest != nil {
		if err != nil && o.ExitStatus != nil && *o.ExitStatus == 0 {
			o.ExitStatus, o.Reason = new(statusLost), reasonLost
		}
		err = joinDistinct(err, l.rest.UnlockWith(ctx, o))
	}
	for _, release := range due {
		err = joinDistinct(err, release.holder.releaseGrant(release.patience, release.options))
	}
	return err
}

func (l *Lock) releaseGrant(ctx context.Context, o UnlockOptions) error {
	now := l.client.clock()
	l.client.renewer.remove(l, now)
	l.cancel(nil) // the work ends before others can get the lock
	if l.leaseEnded {
		return l.lostErr
	}
	if l.marginEndsAt > 0 {
		l.client.cleanups.Go(l.releaseAfterMargin)
		return l.lostErr
	}
	release := releaseOptions{beganAt: now, lockDelay: l.holdUntil - now}
	if o.ExitStatus != nil {
		release.report = newReport(*o.ExitStatus, o.Reason)
	}
	timeout := min(l.validUntil+l.stopMargin-now, unlockTimeout) // later, there is probably nothing left to release
	var err error
	if needsProof := release.report.isSuccess() || o.EndHold; o.MaxOutage > timeout || needsProof && l.mayBePartlyLost() {
		err = l.checkAndRelease(ctx, timeout, o, release)
	} else {
		if o.EndHold {
			release.lockDelay = 0
		}
		err = l.releaseWithin(timeout, release)
	}
	switch {
	case l.lostErr != nil:
		return l.lostErr
	case err == nil:
		return nil
	case errors.Is(err, ErrLost):
		return fmt.Errorf("%w: %s: %w", ErrLost, describeNames(l.names), err)
	case errors.Is(err, errEndedAfterWork), errors.Is(err, errSuccessUnproven):
		return fmt.Errorf("lockd: release %s: %w", describeNames(l.names), err)
	}
	return fmt.Errorf("lockd: release %s: no node has confirmed it, and others may have to wait for up to %v: %w",
		describeNames(l.names), max(l.leaseTTL, l.promise, release.lockDelay.Round(time.Second)), err)
}

// releaseWithin releases the locks, in a batch if they came in one.
func (l *Lock) releaseWithin(timeout time.Duration, o releaseOptions) error {
	if !l.isBatched || o.report.isSet() { // a batch has no room for a report
		ctx, cancel := context.WithTimeout(context.WithoutCancel(l.ctx), timeout)
		defer cancel()
		return l.release(ctx, o)
	}
	held := heldLock{name: l.names[0], lease: l.lease, token: l.tokens[0]}
	err := l.client.releaseInBatch(l.ctx, held, o.lockDelay, o.beganAt, timeout)
	if !l.mayHaveOtherGrants(err) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(l.ctx), o.beganAt+timeout-l.client.clock())
	defer cancel()
	return l.releaseOtherGrants(ctx, o, err)
}

// release releases the locks with requests of their own.
func (l *Lock) release(ctx context.Context, o releaseOptions) error {
	err := l.client.release(ctx, l.names, l.tokens, l.lease, o)
	if !l.mayHaveOtherGrants(err) {
		return err
	}
	return l.releaseOtherGrants(ctx, o, err)
}

// mayHaveOtherGrants reports whether, after a release with this result, the lease may have grants whose tokens the Lock
// does not know, such as a lost lock that was acquired again to publish a value.
func (l *Lock) mayHaveOtherGrants(result error) bool {
	return l.isLeaseShared.Load() && (errors.Is(result, ErrLost) || result == nil && len(l.names) > 1)
}

// releaseOtherGrants releases without tokens, and returns the result of the whole release. The lease is never used
// again, so a late copy does no harm.
func (l *Lock) releaseOtherGrants(ctx context.Context, o releaseOptions, result error) error {
	if errors.Is(result, ErrLost) && o.report.isSuccess() {
		o.report = report{} // the caller claimed it without knowing of the loss
	}
	if err := l.client.releaseRest(ctx, l.names, l.lease, o); !errors.Is(err, ErrLost) {
		return cmp.Or(result, err)
	}
	return result
}
