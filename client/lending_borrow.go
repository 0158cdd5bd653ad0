package client

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"lockd/api"
)

// errLenderGone makes a nested call start again, because a lender has ended or is lost.
var errLenderGone = errors.New("the enclosing lock lends nothing any more")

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
	if err := l.abandon(); err != nil && !errors.Is(err, ErrLost) {
		a.client.warn(err.Error())
	}
	return nil, err
}

// abandon gives back whatever a borrower has got, if its call fails.
func (l *Lock) abandon() error {
	if l.loans.claims != nil {
		return l.Unlock()
	}
	l.cancel(nil)
	if l.rest != nil {
		return l.rest.Unlock()
	}
	return nil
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

// takeLoans gives a borrower its claims as soon as it has the turn at all lenders. It may have them after an error too.
func (a *acquisition) takeLoans(l *Lock, lenders []*claim) error {
	if err := a.generation.err(a.callerCtx); err != nil {
		return err
	}
	seeker := &turnSeeker{borrower: l, wants: a.wants, lenders: lenders, innermost: innermostLock(a.callerCtx)}
	pause, err := a.tryLoans(seeker)
	refusal, isRefused := errors.AsType[*Error](err)
	if !isRefused || a.plan.requestWait == 0 {
		return err
	}
	if onWait := a.options.OnWait; onWait != nil {
		a.options.OnWait = nil // the call may still come to wait at the cluster
		onWait(refusal)
	}
	outcome := a.awaitLoans(seeker, pause)
	if reason := a.generation.err(a.callerCtx); reason != nil {
		return fmt.Errorf("%w: %w", reason, err)
	}
	return outcome
}

// tryLoans gives a call all its loans or none, without a wait. It returns the pause that the lenders require.
func (a *acquisition) tryLoans(seeker *turnSeeker) (pause time.Duration, err error) {
	a.client.renewer.mu.Lock()
	defer a.client.renewer.mu.Unlock()
	for _, lender := range seeker.lenders {
		pause = max(pause, lender.pause())
	}
	seeker.isPausing = pause > 0
	seeker.borrowIfDue()
	return pause, seeker.outcome()
}

// awaitLoans waits until the call has its loans, a lender is gone, or the wait ends.
func (a *acquisition) awaitLoans(seeker *turnSeeker, pause time.Duration) error {
	mu := &a.client.renewer.mu
	ctx, cancel := a.contextUntil(a.plan.end)
	defer cancel()
	var pauseEnded <-chan time.Time
	if pause > 0 {
		pauseEnded = time.After(pause)
	}

	mu.Lock()
	defer mu.Unlock()
	if !canAllLend(seeker.lenders) {
		return errLenderGone
	}
	seeker.joinQueues()
	for seeker.isWaiting() && !seeker.borrowIfDue() && ctx.Err() == nil {
		hasPauseEnded := false
		mu.Unlock()
		select {
		case <-seeker.done:
		case <-ctx.Done():
		case <-pauseEnded:
			hasPauseEnded = true
		}
		mu.Lock()
		if hasPauseEnded {
			seeker.isPausing = false
		}
	}
	outcome := seeker.outcome()
	dismiss(seeker)
	return outcome
}

// outcome returns nil if the call has its loans, and they are held. leaseRenewer.mu is held.
func (s *turnSeeker) outcome() error {
	if l := s.borrower; l.loans.claims != nil {
		if l.loseIfExpired(); l.lostErr != nil {
			return errLenderGone
		}
		return nil
	}
	if i := s.blocker(); i >= 0 && canAllLend(s.lenders) {
		return s.newRefusal(i)
	}
	return errLenderGone
}

// newRefusal returns the error of a call that one of its lenders keeps waiting. It names the holder, as a node would.
func (s *turnSeeker) newRefusal(i int) error {
	lender, name := s.lenders[i], describeNames(s.borrower.names[i:i+1])
	holder := api.Holder{
		LeaseID: lender.holder.scope.leaseID, Owner: lender.holder.owner, Mode: lender.mode, Token: lender.token,
	}
	refusal := &Error{api.Problem{
		Status: http.StatusConflict, Code: api.LockHeld, Holders: []api.Holder{holder}, HoldersCount: 1,
	}}
	if s.hasTurnAt(lender) {
		return fmt.Errorf("nested calls keep passing %s on, so this one has to wait: %w", name, refusal)
	}
	return fmt.Errorf("another nested call has the turn at %s: %w", name, refusal)
}
