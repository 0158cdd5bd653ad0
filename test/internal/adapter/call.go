package adapter

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
)

// Call is one call of the client. That of an acquire or a job lasts until its locks are released.
//
// Methods that wait give up with an error after proc.Patience. IsHeld must not be called concurrently with itself.
type Call struct {
	process *Process
	id      int

	// The first two channels are also closed when the call is done without their event.
	granted, lost, done chan struct{}
	grant               Event // set before granted is closed
	wasLost             bool  // set before lost is closed
	result              Event // set before done is closed

	check atomic.Pointer[check] // that awaits its response
}

type check struct {
	answered chan struct{}
	isHeld   bool
}

// Error is an outcome other than OK.
type Error struct {
	Outcome Outcome
	Message string // of the client
}

func (e *Error) Error() string { return fmt.Sprintf("%s: %s", e.Outcome, e.Message) }

// OutcomeOf returns the outcome that an error of a Call stands for, or "" if the call is not done.
func OutcomeOf(err error) Outcome {
	if err == nil {
		return OK
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Outcome
	}
	return ""
}

func newCall(p *Process, id int) *Call {
	return &Call{process: p, id: id, granted: make(chan struct{}), lost: make(chan struct{}), done: make(chan struct{})}
}

// record is called by the one goroutine that reads events.
func (c *Call) record(e Event) error {
	switch e.Type {
	case EventGranted:
		if len(e.Tokens) == 0 || isClosed(c.granted) {
			return errors.New("a call has one grant, with tokens")
		}
		c.grant = e
		close(c.granted)
	case EventChecked:
		c.answerCheck(e.Held)
	case EventLost:
		if !isClosed(c.lost) {
			c.wasLost = true
			close(c.lost)
		}
	case EventDone:
		c.result = e
		for _, event := range []chan struct{}{c.done, c.granted, c.lost} {
			if !isClosed(event) {
				close(event)
			}
		}
		c.answerCheck(false)
	default:
		return errors.New("unexpected event")
	}
	return nil
}

func (c *Call) answerCheck(isHeld bool) {
	if check := c.check.Swap(nil); check != nil {
		check.isHeld = isHeld
		close(check.answered)
	}
}

// Begin starts a call inside the block of this one, which must have Encloses and a grant.
func (c *Call) Begin(command Command) *Call {
	command.Inside = c.id
	return c.process.Begin(command)
}

// ID returns the number by which commands refer to the call.
func (c *Call) ID() int { return c.id }

// WasGranted reports whether the client has reported a grant so far.
func (c *Call) WasGranted() bool { return isClosed(c.granted) && c.grant.Tokens != nil }

// IsDone reports whether the call has ended.
func (c *Call) IsDone() bool { return isClosed(c.done) }

// AwaitGrant returns the tokens of the grant, or the outcome of a call that has ended without one.
func (c *Call) AwaitGrant(ctx context.Context) ([]uint64, error) {
	if err := c.process.await(ctx, c.granted, "granted"); err != nil {
		return nil, err
	}
	if c.grant.Tokens == nil {
		return nil, &Error{c.result.Outcome, c.result.Error}
	}
	return c.grant.Tokens, nil
}

// Slots returns the slots and resources that the client has reported with its grant, or nil before that.
func (c *Call) Slots() (slots []int, resources []string) {
	if !c.WasGranted() {
		return nil, nil
	}
	return c.grant.Slots, c.grant.Resources
}

// Holders returns the tokens that a read or a watch has reported. The call must be done.
func (c *Call) Holders() []uint64 { return c.result.Tokens }

// IsHeld queries the client. True means that it believed at some moment during the call that it held the locks,
// however slow the adapter is. After an error, a late response could be taken for the next one, so stop checking.
func (c *Call) IsHeld(ctx context.Context) (bool, error) {
	check := &check{answered: make(chan struct{})}
	c.check.Store(check)
	if c.IsDone() {
		return false, nil
	}
	c.process.send(Command{ID: c.id, Op: OpCheck})
	if err := c.process.await(ctx, check.answered, "checked"); err != nil {
		return false, err
	}
	return check.isHeld, nil
}

// AwaitLoss waits until the client, unasked, notifies its user that the locks are lost.
func (c *Call) AwaitLoss(ctx context.Context) error {
	if err := c.process.await(ctx, c.lost, "lost"); err != nil {
		return err
	}
	if !c.wasLost {
		return fmt.Errorf("the call has ended without a notification: %s %s", c.result.Outcome, c.result.Error)
	}
	return nil
}

// Cancel cancels the wait for the locks, or a job, and returns immediately.
func (c *Call) Cancel() { c.process.send(Command{ID: c.id, Op: OpCancel}) }

// BeginRelease ends the work under the locks, and returns immediately.
func (c *Call) BeginRelease() { c.process.send(Command{ID: c.id, Op: OpRelease}) }

// Release ends the work under the locks, and waits as Wait does.
func (c *Call) Release(ctx context.Context) error {
	c.BeginRelease()
	return c.Wait(ctx)
}

// Wait waits until the call is done. An outcome other than OK is an *Error.
func (c *Call) Wait(ctx context.Context) error {
	if err := c.process.await(ctx, c.done, "done"); err != nil {
		return err
	}
	if c.result.Outcome != OK {
		return &Error{c.result.Outcome, c.result.Error}
	}
	return nil
}
