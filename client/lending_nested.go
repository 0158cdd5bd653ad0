package client

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"lockd/api"
)

// acquireNested acquires locks for a call inside another lock. It borrows only after the cluster has refused it,
// because a grant of its own does not depend on the enclosing lock. Lenders can end at any time, so each step looks for
// them anew.
func (a *acquisition) acquireNested() (*Lock, error) {
	var refusal error
	var refusedAt time.Duration
	for {
		lenders, pause := a.findLenders()
		if lenders == nil {
			return a.acquireOwn(a.wants, a.names)
		}
		var l *Lock
		var err error
		switch now := a.client.clock(); {
		case refusal == nil:
			var isRefused bool
			if l, isRefused, err = a.tryOwn(); isRefused {
				refusal, refusedAt, err = err, a.client.clock(), nil
			}
		case now >= refusedAt+pause:
			l, err = a.borrow(lenders)
		case now >= a.plan.end:
			err = refusal
		default:
			ctx, cancel := a.contextUntil(min(now+firstPause, a.plan.end))
			<-ctx.Done()
			cancel()
		}
		if l != nil {
			return l, nil
		}
		if err := cmp.Or(a.lossOf(lenders), err, a.generation.err(a.callerCtx)); err != nil {
			return nil, err
		}
	}
}

// lossOf returns an error if a lender has been lost while the call was waiting. The call must not start again then,
// because a new grant would give the stale work a token that passes the fence.
func (a *acquisition) lossOf(lenders []*Lock) error {
	a.client.renewer.mu.Lock()
	defer a.client.renewer.mu.Unlock()
	for _, lender := range lenders {
		if lender == nil {
			continue
		}
		lender.loseIfExpired()
		if lender.lostErr == nil {
			continue
		}
		loss := fmt.Errorf("the enclosing call no longer holds its lock: %w", lender.lostErr)
		if reason := a.generation.err(a.callerCtx); reason != nil {
			return fmt.Errorf("%w: %w", reason, loss)
		}
		return loss
	}
	return nil
}

// findLenders returns, for each name, the nearest enclosing Lock of the same client that holds it, or nil. It also
// returns the longest pause that those lenders require. It returns no lenders if the call cannot borrow: no enclosing
// Lock has any of its names, or the call or that Lock has such a name in another mode than shared.
func (a *acquisition) findLenders() (lenders []*Lock, pause time.Duration) {
	if a.wantsAny() || a.supersedes() || a.options.Hold > 0 || a.work != nil {
		return nil, 0 // the cluster has to see the terms of these calls
	}
	// A Lock that ended between two names would seem to hold only some of them.
	a.client.renewer.mu.Lock()
	defer a.client.renewer.mu.Unlock()
	for i, w := range a.wants {
		name := a.names[i]
		if w.Resize || slices.Contains(a.names[:i], name) {
			return nil, 0 // the cluster refuses that in a multi-lock
		}
		for scope := scopeOf(a.callerCtx); scope != nil; scope = scopeOf(scope.Context) {
			l := scope.lock
			if l.client != a.client || !slices.Contains(l.names, name) || l.modeOf(name) == ModePermit || !l.isHeld() {
				continue
			}
			if w != Shared(w.Name) || l.modeOf(name) != ModeShared {
				return nil, 0
			}
			if lenders == nil {
				lenders = make([]*Lock, len(a.names))
			}
			lenders[i], pause = l, max(pause, l.pause(name))
			break
		}
	}
	return lenders, pause
}

// borrow returns a borrower of the lenders' names, which also has the call's other names. It returns no Lock and no
// error if a lender has gone.
//
// It acquires the other names first. A call that borrowed first could keep a lender's grant for ever, while it waits
// behind a writer that needs that grant too.
func (a *acquisition) borrow(lenders []*Lock) (_ *Lock, err error) {
	l := &Lock{client: a.client, names: a.names, isBorrower: true}
	var wants []Want
	var names []api.LockName
	for i, lender := range lenders {
		if lender == nil {
			wants, names = append(wants, a.wants[i]), append(names, a.names[i])
		}
	}
	if len(wants) > 0 {
		if l.rest, err = a.acquireOwn(wants, names); err != nil {
			return nil, err
		}
		l.slots, l.resources, l.scope.leaseID = l.rest.slots, l.rest.resources, l.rest.scope.leaseID
	}
	if a.takeLoans(l, lenders) {
		return l, nil
	}
	if l.rest != nil {
		if err := l.rest.Unlock(); err != nil && !errors.Is(err, ErrLost) {
			a.client.warn(err.Error())
		}
	}
	return nil, nil
}

// takeLoans gives a borrower all its names or none, and reports which. A name without a lender comes from l.rest.
func (a *acquisition) takeLoans(l *Lock, lenders []*Lock) bool {
	a.client.renewer.mu.Lock()
	defer a.client.renewer.mu.Unlock()
	for _, lender := range lenders {
		if !cmp.Or(lender, l.rest).isHeld() {
			return false
		}
	}
	l.setContext(a.callerCtx)
	for i, lender := range lenders {
		cmp.Or(lender, l.rest).lendTo(l, a.names[i])
	}
	return true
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
	for i, name := range names {
		if own.plan.requestWait > 0 && !own.wantsAny() && own.isFirstSelfWait(name, wants[i].mode()) {
			a.client.warn(fmt.Sprintf("lock %s: an enclosing call holds it, so this call may wait for itself; "+
				"pass the lock to your helpers instead of acquiring it again", describeNames(names[i:i+1])))
		}
	}
	return own.acquireAtCluster(now)
}

// isFirstSelfWait is true once for each name of an enclosing Lock, of any client, that a call may wait for. That is no
// error, because a background task may rightly queue behind the code that has started it.
func (a *acquisition) isFirstSelfWait(name api.LockName, mode Mode) bool {
	for scope := scopeOf(a.callerCtx); scope != nil; scope = scopeOf(scope.Context) {
		l := scope.lock
		if !slices.Contains(l.names, name) {
			continue
		}
		l.client.renewer.mu.Lock()
		isHeld := l.isHeld()
		isFirst := isHeld && !slices.Contains(l.lending.warnedOf, name) && (mode != ModePermit || l.modeOf(name) != mode)
		if isFirst {
			l.lending.warnedOf = append(l.lending.warnedOf, name)
		}
		l.client.renewer.mu.Unlock()
		if isHeld {
			return isFirst
		}
	}
	return false
}
