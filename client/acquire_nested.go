package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"lockd/api"
)

// errLenderGone makes a nested call start again, because a lender has ended or is lost.
var errLenderGone = errors.New("the enclosing lock lends nothing any more")

// acquireNested acquires locks for a call inside another lock. This file decides what such a call borrows, and claim
// has the rules of lending.
func (a *acquisition) acquireNested() (*Lock, error) {
	// A grant of its own does not depend on the enclosing lock, so a shared call borrows only if it gets none.
	needsTry := !a.options.Reentrant
	for {
		lenders := a.findLenders()
		borrows, err := a.mayBorrow(lenders)
		switch {
		case err != nil:
			return nil, err
		case !borrows:
			return a.acquireOwn(a.wants, a.names)
		case needsTry:
			needsTry = false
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
func (a *acquisition) findLenders() (lenders []*claim) {
	// The cluster has to see the terms of these calls.
	if a.wantsAny() || a.supersedes() || a.options.Hold > 0 || a.work != nil {
		return nil
	}
	for i, w := range a.wants {
		if w.Resize || slices.Contains(a.names[:i], a.names[i]) {
			return nil // the cluster refuses that in a multi-lock
		}
		isPlain := w == Exclusive(w.Name) || w == Shared(w.Name) || w == Want{Name: w.Name}
		if !isPlain {
			continue
		}
		lender := nearestClaim(a.callerCtx, a.names[i], func(c *claim) bool {
			return c.lock.client == a.client && c.mode != ModePermit && c.canLend(a.client.clock())
		})
		if lender == nil {
			continue
		}
		if lenders == nil {
			lenders = make([]*claim, len(a.names))
		}
		lenders[i] = lender
	}
	return lenders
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

// tryOwn tries all of the call's locks at the cluster. During an outage, it lasts as long as the wait.
func (a *acquisition) tryOwn() (l *Lock, isRefused bool, err error) {
	try := *a
	try.plan = waitPlan{end: a.plan.end}
	l, err = try.acquireAtCluster(a.client.clock())
	// A refusal that a lost grant may have caused must not end a call that has time left.
	isInDoubt := codeOf(err) == api.OutcomeUnknown && a.client.clock() < a.plan.end
	return l, isInDoubt || errors.Is(err, ErrHeld), err
}

// acquireOwn acquires some or all of the call's locks at the cluster, within what is left of the wait.
func (a *acquisition) acquireOwn(wants []Want, names []api.LockName) (*Lock, error) {
	own, now := *a, a.client.clock()
	own.wants, own.names, own.plan = wants, names, a.plan.rest(now)
	own.warnOfSelfWait()
	return own.acquireAtCluster(now)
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
			if !c.isHeld(c.lock.client.clock()) {
				return false
			}
			isDue = !c.hasWarned && (c.mode != ModePermit || a.wants[i].mode() != ModePermit)
			c.hasWarned = c.hasWarned || isDue
			return true
		})
		if isDue {
			a.client.warn(fmt.Sprintf("lock %s: an enclosing call holds it, so this call may wait for itself; "+
				"see Options.Reentrant", describeNames(a.names[i:i+1])))
		}
	}
}

// borrow returns a borrower of the lenders' names, which also has the call's other names.
//
// It acquires those first. A call that borrowed first could keep a lender's grant for ever, while it waits behind a
// writer that needs that grant too.
func (a *acquisition) borrow(lenders []*claim) (*Lock, error) {
	l := &Lock{client: a.client, names: a.names, isBorrower: true}
	if err := a.acquireRest(l, lenders); err != nil {
		return nil, err
	}
	l.setContext(a.callerCtx)
	err := a.takeLoans(l, lenders)
	if err == nil {
		return l, nil
	}
	l.cancel(nil)
	if l.rest != nil {
		if err := l.rest.Unlock(); err != nil && !errors.Is(err, ErrLost) {
			a.client.warn(err.Error())
		}
	}
	return nil, err
}

// acquireRest acquires the names that have no lender, and makes their holder the lender.
func (a *acquisition) acquireRest(l *Lock, lenders []*claim) (err error) {
	var wants []Want
	var names []api.LockName
	for i, lender := range lenders {
		if lender == nil {
			wants, names = append(wants, a.wants[i]), append(names, a.names[i])
		}
	}
	if len(wants) == 0 {
		return nil
	}
	if l.rest, err = a.acquireOwn(wants, names); err != nil {
		return err
	}
	l.slots, l.resources, l.scope.leaseID = l.rest.slots, l.rest.resources, l.rest.scope.leaseID
	a.client.renewer.mu.Lock()
	defer a.client.renewer.mu.Unlock()
	for i, name := range a.names {
		if lenders[i] == nil {
			lenders[i] = l.rest.claimOn(name)
		}
	}
	return nil
}

// takeLoans gives a borrower its claims as soon as it has the turn at all lenders.
func (a *acquisition) takeLoans(l *Lock, lenders []*claim) error {
	waiter := &turnSeeker{innermost: innermostLock(a.callerCtx), signal: make(chan struct{}, 1)}
	err := a.tryLoans(l, lenders, waiter)
	refusal, isRefused := errors.AsType[*Error](err)
	if !isRefused || a.plan.requestWait == 0 {
		return err
	}
	if onWait := a.options.OnWait; onWait != nil {
		a.options.OnWait = nil // the call may still come to wait at the cluster
		onWait(refusal)
	}
	ctx, cancel := a.contextUntil(a.plan.end)
	defer cancel()
	a.joinWaiters(lenders, waiter)
	defer a.leaveWaiters(lenders, waiter)
	for {
		err := a.tryLoans(l, lenders, waiter)
		if !errors.Is(err, ErrHeld) || ctx.Err() != nil {
			return err
		}
		select {
		case <-waiter.signal:
		case <-ctx.Done():
		}
		if reason := a.generation.err(a.callerCtx); reason != nil {
			return fmt.Errorf("%w: %w", reason, err)
		}
	}
}

// tryLoans gives a borrower all its claims or none. The call need not have joined the waiters.
func (a *acquisition) tryLoans(l *Lock, lenders []*claim, waiter *turnSeeker) error {
	if err := a.generation.err(a.callerCtx); err != nil {
		return err
	}
	a.client.renewer.mu.Lock()
	defer a.client.renewer.mu.Unlock()
	now := a.client.clock()
	if slices.ContainsFunc(lenders, func(c *claim) bool { return !c.canLend(now) }) {
		return errLenderGone
	}
	if i := slices.IndexFunc(lenders, func(c *claim) bool { return !c.isFreeFor(waiter) }); i >= 0 {
		return newTurnError(a.names[i], lenders[i])
	}
	for i, lender := range lenders {
		l.loans.claims = append(l.loans.claims, lender.lend(l, a.wants[i].mode()))
		l.tokens = append(l.tokens, lender.token)
	}
	return nil
}

// joinWaiters queues the call at all its lenders in one step, so that any two calls have the same order at each.
func (a *acquisition) joinWaiters(lenders []*claim, waiter *turnSeeker) {
	a.client.renewer.mu.Lock()
	defer a.client.renewer.mu.Unlock()
	for _, lender := range lenders {
		lender.waiters = append(lender.waiters, waiter)
	}
}

func (a *acquisition) leaveWaiters(lenders []*claim, waiter *turnSeeker) {
	a.client.renewer.mu.Lock()
	defer a.client.renewer.mu.Unlock()
	for _, lender := range lenders {
		lender.removeWaiter(waiter)
	}
}

// newTurnError returns the refusal of a call whose turn has not come. It names the holder, as a node would.
func newTurnError(name api.LockName, lender *claim) error {
	holder := api.Holder{
		LeaseID: lender.holder.scope.leaseID, Owner: lender.holder.owner, Mode: ModeExclusive, Token: lender.token,
	}
	refusal := &Error{api.Problem{
		Status: http.StatusConflict, Code: api.LockHeld, Holders: []api.Holder{holder}, HoldersCount: 1,
	}}
	return fmt.Errorf("another nested call has the turn at %s: %w", describeNames([]api.LockName{name}), refusal)
}
