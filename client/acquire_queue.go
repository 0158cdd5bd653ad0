package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"
)

// attemptInTurn takes the ordinary route within the bounds of the client's crowd.
func (a *acquisition) attemptInTurn(plan waitPlan) (*Lock, error) {
	c := a.client
	if plan.requestWait == 0 || c.NoLocalQueue {
		return a.attempt(plan)
	}
	if (len(a.wants) == 1 || a.wantsAny()) && !a.wants[0].Resize { // a resize may be what the others wait for
		seats, leave := c.crowd.seats.join(a.seatName(), maxWaitsPerLock)
		defer leave()
		if a.awaitSeat(seats, plan) {
			defer func() { <-seats }()
		}
		if err := a.generation.err(a.callerCtx); err != nil {
			return nil, a.explain(err)
		}
		// If the wait is over, one try shows who holds the lock, or that no node responds.
		if plan = plan.rest(c.clock()); plan.requestWait == 0 {
			return a.attempt(plan)
		}
	}
	isCrowded := c.crowd.waits.Add(1) > manyWaits
	defer c.crowd.waits.Add(-1)
	lacksSpare := len(c.crowd.spares) == maxSpares
	if !isCrowded && !lacksSpare {
		return a.attempt(plan)
	}
	if !a.wasHeldInBatch && !c.contention.isContended(a.names[0]) {
		if l, err := a.attempt(waitPlan{end: plan.end}); !errors.Is(err, ErrHeld) || a.callerCtx.Err() != nil {
			return l, err
		}
	}
	if isCrowded {
		c.renewer.keepConnected()
	}
	return a.attempt(plan.rest(c.clock()))
}

// reportsWait reports whether the call has to find out for whom it waits.
func (a *acquisition) reportsWait() bool { return a.options.OnWait != nil && a.plan.requestWait > 0 }

// tryThenWait calls OnWait if a try is refused, and then waits. The try keeps its key for as long as the call may last,
// so the wait begins only when the cluster has said that this key has no grant.
func (a *acquisition) tryThenWait() (*Lock, error) {
	l, err := a.attempt(waitPlan{end: a.plan.end})
	refusal, isRefused := errors.AsType[*Error](err)
	if !isRefused || !errors.Is(refusal, ErrHeld) || a.generation.err(a.callerCtx) != nil {
		return l, err
	}
	a.options.OnWait(refusal)
	return a.attemptInTurn(a.plan.rest(a.client.clock()))
}

// attempt takes the ordinary route with a key of its own.
func (a *acquisition) attempt(plan waitPlan) (*Lock, error) {
	ordinary := *a // only this copy escapes to the heap
	ordinary.plan, ordinary.key = plan, rand.Text()
	l, err := ordinary.takeOrdinaryRoute()
	if !errors.Is(err, errCutShort) {
		return l, err
	}
	select {
	case <-ordinary.withdrawal.done: // or the try could be refused because of the call's own grant
		l, err := a.attempt(waitPlan{end: plan.end})
		if errors.Is(err, ErrHeld) && !ordinary.withdrawal.hasSucceeded.Load() {
			return nil, a.unknownOutcome(err)
		}
		return l, err
	case <-a.callerCtx.Done():
	case <-a.generation.ctx.Done():
	}
	return nil, ordinary.explain(a.generation.err(a.callerCtx))
}

// awaitSeat reports whether the call has got one of the seats before its wait was over or cancelled.
func (a *acquisition) awaitSeat(seats chan<- struct{}, plan waitPlan) bool {
	ctx, cancel := a.contextUntil(plan.end)
	defer cancel()
	return enter(ctx, seats)
}

// awaitTurnToTry waits until a call that does not wait may send a request. Its turn lasts while it has open requests.
func (a *acquisition) awaitTurnToTry() error {
	if a.plan.requestWait > 0 || a.turnDone != nil {
		return nil
	}
	ctx, cancel := a.contextUntil(a.giveUpAt())
	defer cancel()
	done, err := a.client.awaitTurn(ctx, shortRequestLine{namespace: a.names[0].Namespace, isAcquire: true})
	if err != nil {
		return cmp.Or(a.generation.err(a.callerCtx), errNoAnswer)
	}
	a.turnDone = done
	return nil
}

func (a *acquisition) endTurn() {
	if a.turnDone != nil {
		a.turnDone()
		a.turnDone = nil
	}
}

// contextUntil returns a context that ends when the call is cancelled, or at a time on the client's clock.
func (a *acquisition) contextUntil(end time.Duration) (context.Context, context.CancelFunc) {
	bound, unbind := a.generation.bind(a.callerCtx)
	ctx, cancel := context.WithTimeout(bound, end-a.client.clock())
	return ctx, func() {
		cancel()
		unbind()
	}
}
