package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"lockd/api"
)

// acquireNested acquires locks for a call inside another lock. This file decides what such a call borrows, and claim
// has the rules of lending.
func (a *acquisition) acquireNested() (*Lock, error) {
	for hasTried := false; ; {
		lenders, err := a.findLenders()
		if err != nil {
			return nil, err
		}
		borrows, err := a.mayBorrow(lenders)
		switch {
		case err != nil:
			return nil, err
		case !borrows:
			return a.acquireOwn(a.wants, a.names)
		case !hasTried && a.prefersOwnGrant(lenders):
			hasTried = true
			if l, isRefused, err := a.tryOwn(); !isRefused {
				return l, err
			}
		default:
			if l, err := a.borrow(lenders); !errors.Is(err, errLenderGone) {
				return l, err
			}
		}
		if err := a.generation.err(a.callerCtx); err != nil {
			return nil, err
		}
	}
}

// findLenders returns, for each name, the nearest enclosing claim of the same client that can lend it, or nil. The
// result is nil if there is no lender at all.
//
// A call with Reentrant fails if a lost Lock is nearer. A new grant would give the stale work a token that passes the
// fence.
func (a *acquisition) findLenders() (lenders []*claim, _ error) {
	if !a.isBorrowingKind() {
		return nil, nil
	}
	// A Lock that ended between two names would seem to hold only some of them.
	a.client.renewer.mu.Lock()
	defer a.client.renewer.mu.Unlock()
	for i, w := range a.wants {
		if w.Resize || slices.Contains(a.names[:i], a.names[i]) {
			return nil, nil // the cluster refuses that in a multi-lock
		}
		isPlain := w == Exclusive(w.Name) || w == Shared(w.Name) || w == Want{Name: w.Name}
		if !isPlain {
			continue
		}
		lender, err := a.nearestLender(a.names[i])
		if err != nil {
			return nil, fmt.Errorf("the enclosing call no longer holds it: %w", err)
		}
		if lender == nil {
			continue
		}
		if lenders == nil {
			lenders = make([]*claim, len(a.names))
		}
		lenders[i] = lender
	}
	return lenders, nil
}

// nearestLender is findLenders for one name. leaseRenewer.mu is held.
func (a *acquisition) nearestLender(name api.LockName) (*claim, error) {
	for scope := scopeOf(a.callerCtx); scope != nil; scope = scopeOf(scope.Context) {
		l := scope.lock
		if l.client != a.client || !slices.Contains(l.names, name) {
			continue
		}
		l.loseIfExpired()
		switch c := l.claimOn(name); {
		case c.mode == ModePermit:
			continue
		case a.options.Reentrant && c.loss() != nil:
			return nil, c.loss()
		case c.canLend():
			return c, nil
		}
	}
	return nil, nil
}

// withEnclosingLoss adds the loss of a lender to the error of a call, which may be only the cancellation that the loss
// has caused.
func (a *acquisition) withEnclosingLoss(err error) error {
	if !a.options.Reentrant {
		return err
	}
	if _, loss := a.findLenders(); errors.Is(loss, ErrLost) && !errors.Is(err, ErrLost) {
		return fmt.Errorf("%w: %w", err, loss)
	}
	return err
}

// isBorrowingKind is false for the calls whose terms the cluster has to see.
func (a *acquisition) isBorrowingKind() bool {
	return !a.wantsAny() && !a.supersedes() && a.options.Hold == 0 && a.work == nil
}

// nearestClaim returns the innermost enclosing claim on a name that matches, or nil. matches runs under the
// leaseRenewer.mu of the claim's client.
func nearestClaim(ctx context.Context, name api.LockName, matches func(*claim) bool) *claim {
	for scope := scopeOf(ctx); scope != nil; scope = scopeOf(scope.Context) {
		l := scope.lock
		if !slices.Contains(l.names, name) {
			continue
		}
		l.client.renewer.mu.Lock()
		l.loseIfExpired()
		c := l.claimOn(name)
		isMatch := matches(c)
		l.client.renewer.mu.Unlock()
		if isMatch {
			return c
		}
	}
	return nil
}

// innermostLock returns the nearest enclosing lock that has not ended, or nil.
func innermostLock(ctx context.Context) *Lock {
	for scope := scopeOf(ctx); scope != nil; scope = scopeOf(scope.Context) {
		l := scope.lock
		l.client.renewer.mu.Lock()
		hasEnded := l.loans.hasEnded
		l.client.renewer.mu.Unlock()
		if !hasEnded {
			return l
		}
	}
	return nil
}

// mayBorrow reports whether the call borrows from its lenders, or why it must fail.
func (a *acquisition) mayBorrow(lenders []*claim) (bool, error) {
	for i, lender := range lenders {
		if lender == nil || lender.mode == ModeShared && a.wants[i].Mode == ModeShared {
			continue
		}
		name := describeNames(a.names[i : i+1])
		switch {
		case !a.options.Reentrant:
			return false, nil
		case lender.mode == ModeShared:
			return false, fmt.Errorf("%w: %s is held in shared mode, and cannot be upgraded", ErrNested, name)
		case slices.Contains(lenders, nil):
			// The call would have the turn while it waits at the cluster, which is no longer all or nothing.
			return false, fmt.Errorf("%w: %s is held exclusively, and cannot be borrowed together with locks that "+
				"are not held; acquire those in a call of their own", ErrNested, name)
		}
	}
	return lenders != nil, nil
}

// prefersOwnGrant reports whether a call borrows only if the cluster refuses it, because a grant of its own does not
// depend on the enclosing lock. With Reentrant, that spares shared calls a pause while no writer waits.
func (a *acquisition) prefersOwnGrant(lenders []*claim) bool {
	if !a.options.Reentrant {
		return true
	}
	a.client.renewer.mu.Lock()
	defer a.client.renewer.mu.Unlock()
	needsPause := func(c *claim) bool { return c != nil && c.pause() > 0 }
	isExclusive := func(c *claim) bool { return c != nil && c.root().mode != ModeShared }
	return slices.ContainsFunc(lenders, needsPause) && !slices.ContainsFunc(lenders, isExclusive)
}

// tryOwn tries all of the call's locks at the cluster. During an outage, it lasts as long as the wait.
func (a *acquisition) tryOwn() (l *Lock, isRefused bool, err error) {
	try := *a
	try.plan = waitPlan{end: a.plan.end}
	l, err = try.acquireAtCluster(a.client.clock())
	if err == nil {
		l, err = a.confirmOwn(l)
	}
	// A refusal that a lost grant may have caused must not end a call that has time left.
	isInDoubt := codeOf(err) == api.OutcomeUnknown && a.client.clock() < a.plan.end
	return l, isInDoubt || errors.Is(err, ErrHeld), err
}

// acquireOwn acquires some or all of the call's locks at the cluster, within what is left of the wait.
func (a *acquisition) acquireOwn(wants []Want, names []api.LockName) (*Lock, error) {
	own, now := *a, a.client.clock()
	own.wants, own.names, own.plan = wants, names, a.plan.rest(now)
	own.warnOfSelfWait()
	l, err := own.acquireAtCluster(now)
	if err != nil {
		return nil, err
	}
	return a.confirmOwn(l)
}

// confirmOwn returns a new grant, unless the call has asked to borrow a grant that turns out to be lost. A Lock can end
// without knowing that: its release may wait for a borrower, or be on its way.
func (a *acquisition) confirmOwn(l *Lock) (*Lock, error) {
	if !a.options.Reentrant || !a.isBorrowingKind() {
		return l, nil
	}
	for i, name := range l.names {
		var released []*Lock
		nearestClaim(a.callerCtx, name, func(c *claim) bool {
			if c.lock.client != a.client {
				return false
			}
			if !c.holder.isInUse() {
				released = append(released, c.holder)
			} else if c.root().mode == ModeExclusive || l.modeOf(i) == ModeExclusive {
				a.client.renewer.lose(c.holder, false, "another call has been granted it")
			}
			return c.canLend()
		})
		for _, holder := range released {
			if err := a.awaitRelease(holder); err != nil {
				return nil, errors.Join(err, l.Unlock())
			}
		}
	}
	if _, loss := a.findLenders(); loss != nil {
		return nil, errors.Join(loss, l.Unlock())
	}
	return l, nil
}

// awaitRelease waits until the outcome of a holder's release is known, or the call is cancelled.
func (a *acquisition) awaitRelease(holder *Lock) error {
	known := make(chan struct{})
	go func() { // exits with the release, which has a limit
		defer close(known)
		holder.loans.releasing.Wait()
	}()
	select {
	case <-known:
		return nil
	case <-a.callerCtx.Done():
	case <-a.generation.ctx.Done():
	}
	return a.generation.err(a.callerCtx)
}

// warnOfSelfWait warns once for each enclosing claim that the call may wait for. It is no error, because a background
// task may rightly queue behind the code that has started it.
func (a *acquisition) warnOfSelfWait() {
	if a.plan.requestWait == 0 || a.wantsAny() {
		return
	}
	for i, name := range a.names {
		isDue := false
		nearestClaim(a.callerCtx, name, func(c *claim) bool {
			if !c.isHeld() {
				return false
			}
			isDue = !c.hasWarned && (c.mode != ModePermit || a.wants[i].mode() != ModePermit)
			c.hasWarned = c.hasWarned || isDue
			return true
		})
		if isDue {
			a.client.warn(fmt.Sprintf("lock %s: an enclosing call holds it, so this call may wait for itself; "+
				"pass the lock to your helpers instead of acquiring it again", describeNames(a.names[i:i+1])))
		}
	}
}
