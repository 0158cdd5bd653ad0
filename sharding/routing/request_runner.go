package routing

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
)

// RequestRunner carries out leader requests, one after the other: it finds the group, sends
// the questions, and passes the answers and the time on. It has no goroutine. It continues
// on the goroutine that delivers an event, so that a request does not wait for another
// goroutine to wake up.
type RequestRunner struct {
	requests *Requests
	done     func(error)
	ended    chan error // receives the argument of done, in a runner of RunAndWait
	timer    Timer      // nil until the first question

	mu      sync.Mutex
	request *LeaderRequest // nil if none runs
	events  []RequestEvent // not handled yet
	isBusy  bool           // a goroutine handles events

	// Only the goroutine that has set isBusy uses the fields below.
	group      GroupView
	unwatch    func()  // ends the call when the group's status changes; may be nil
	unanswered []*Call // the answer to the last one counts
	spare      *Call   // was answered, and can be used again
}

// Timer is a *time.Timer with a function.
type Timer interface {
	Reset(time.Duration) bool
	Stop() bool
}

// NewRunner returns a runner that calls done each time that a request has ended. The error
// tells that the request could not start or has lost its group; all other errors belong to
// the request's job. done can be called on any goroutine, and before Start returns.
func (c *Requests) NewRunner(done func(error)) *RequestRunner {
	return &RequestRunner{requests: c, done: done}
}

// Run runs a request that nobody waits for on a goroutine. cancel tells that its answer is
// not needed any more.
func (c *Requests) Run(e *LeaderRequest, done func(error)) (cancel func()) {
	r := c.NewRunner(done)
	r.Start(e)
	return func() { r.Tell(RequestEvent{Gone: context.Canceled}) }
}

// RunAndWait runs a request, and blocks until it has completed. The error is the one that NewRunner describes.
//
// If ctx is cancelled or stopping is closed, the request is notified once, and RunAndWait continues to wait: only the
// request can find out whether it had an effect.
func (c *Requests) RunAndWait(ctx context.Context, e *LeaderRequest, stopping <-chan struct{}) error {
	r, ok := c.idleRunners.Get().(*RequestRunner)
	if !ok {
		ended := make(chan error, 1)
		r = c.NewRunner(func(err error) { ended <- err })
		r.ended = ended
	}
	r.Start(e)
	gone := ctx.Done()
	for {
		select {
		case err := <-r.ended:
			c.idleRunners.Put(r)
			return err
		case <-gone:
			gone = nil
			r.Tell(RequestEvent{Gone: ctx.Err()})
		case <-stopping:
			stopping = nil
			r.Tell(RequestEvent{Stopping: true})
		}
	}
}

// Start begins a request. The one before must have ended.
func (r *RequestRunner) Start(e *LeaderRequest) {
	r.mu.Lock()
	r.request = e
	r.mu.Unlock()
	r.wake()
}

func (r *RequestRunner) wake() { r.Tell(RequestEvent{}) }

// Tell passes an event to the request, unless it has ended. The event is handled on this
// goroutine, or on the one that is busy with the request.
func (r *RequestRunner) Tell(ev RequestEvent) {
	r.mu.Lock()
	if r.request == nil {
		r.mu.Unlock()
		return
	}
	r.events = append(r.events, ev)
	if r.isBusy {
		r.mu.Unlock()
		return
	}
	r.isBusy = true
	var hasEnded bool
	var err error
	for !hasEnded && len(r.events) > 0 {
		ev = r.events[0]
		r.events = slices.Delete(r.events, 0, 1)
		r.mu.Unlock()
		if hasEnded, err = r.handle(ev); hasEnded {
			r.giveUpCalls()
		}
		r.mu.Lock()
	}
	r.isBusy = false
	if hasEnded {
		r.request, r.events = nil, slices.Delete(r.events, 0, len(r.events))
	}
	r.mu.Unlock()
	if hasEnded {
		r.done(err) // the last step: the next request may start at once
	}
}

// handle gives an event to the request and carries out what it asks for.
func (r *RequestRunner) handle(ev RequestEvent) (hasEnded bool, err error) {
	if ev.call != nil && !r.takeAnswer(ev.call) {
		return false, nil
	}
	if r.unwatch != nil {
		r.unwatch()
		r.unwatch = nil
	}
	switch isClosed := r.requests.Closed.Load(); {
	case isClosed && r.group == nil:
		return true, ErrStopping
	case isClosed:
		return true, api.ErrOutcomeUnknown
	}
	err = ErrNotStarted
	for {
		// This node's replica can have started or stopped meanwhile. The status of a stopped
		// replica names its last known leader forever.
		if g := r.requests.FindGroup(r.request.Group()); g != nil {
			r.group = g
		}
		if r.group == nil {
			return true, err
		}
		now := r.requests.Now()
		status := r.group.Status()
		action := r.request.Step(now, status, ev)
		switch {
		case action.Done:
			return true, nil
		case action.Moved:
			r.group, ev, err = nil, RequestEvent{}, api.ErrOutcomeUnknown // the earlier group may have applied the request
			continue
		case action.Ask:
			r.ask(now)
		case action.Seek:
			r.unwatch = r.group.OnStatusChange(r.wake)
			if !r.group.Status().Equal(status) {
				r.wake() // it has changed before the call
			}
		}
		if r.timer == nil {
			r.timer = r.requests.AfterFunc(action.Until-now, r.wake)
		} else {
			r.timer.Reset(action.Until - now)
		}
		return false, nil
	}
}

func (r *RequestRunner) ask(now time.Duration) {
	c := r.spare
	if r.spare = nil; c == nil {
		c = NewCall(func(answer proto.Message, err error) {
			r.Tell(RequestEvent{Answered: true, Answer: answer, Err: err, call: c})
		})
	}
	r.unanswered = append(r.unanswered, c)
	replica, _ := r.group.(GroupClient) // a RemoteGroup never names a local target
	c.Ask(now, replica, r.requests.Peers, r.request)
}

// takeAnswer notes that a call has its answer, and tells whether the answer counts.
func (r *RequestRunner) takeAnswer(c *Call) bool {
	i := slices.Index(r.unanswered, c)
	if i < 0 {
		return false // it is from an earlier request
	}
	r.unanswered = slices.Delete(r.unanswered, i, i+1)
	c.Reset()
	r.spare = c
	return i == len(r.unanswered)
}

// giveUpCalls ends a request. Calls without an answer are not used again, because it can
// still come.
func (r *RequestRunner) giveUpCalls() {
	for _, c := range r.unanswered {
		c.GiveUp()
	}
	r.group, r.unanswered = nil, slices.Delete(r.unanswered, 0, len(r.unanswered))
	if r.timer != nil {
		r.timer.Stop()
	}
}
