package routing

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
)

// RequestRunner does the I/O of leader requests, one request after the other. It finds the group, sends the messages,
// and passes the responses and the time to LeaderRequest.Step.
//
// It has no goroutine of its own, so that a request never waits for one to wake up. Events come from the goroutines of
// groups, connections, timers and callers, and all enter through Notify. The first goroutine to arrive sets isBusy, and
// handles events until none is left. Others only queue theirs and return. So Step is never called concurrently, and
// a response that arrives from within its own send neither recurses nor deadlocks.
type RequestRunner struct {
	requests *Requests
	done     func(error)
	ended    chan error // receives the argument of done, in a runner of RunAndWait
	timer    Timer      // nil until a request has had to wait

	mu      sync.Mutex
	request *LeaderRequest // nil if none runs
	events  []RequestEvent // not handled yet
	isBusy  bool           // a goroutine handles events

	// Only the goroutine that has set isBusy uses the fields below.
	group     GroupView
	unwatch   func()  // stops watching the status of the group; may be nil
	openCalls []*Call // without a response, oldest first; only the response to the last one counts
	spare     *Call   // has got its response, and can be reused
}

// Timer is a *time.Timer with a function.
type Timer interface {
	Reset(time.Duration) bool
	Stop() bool
}

// NewRunner returns a runner that calls done each time that a request has completed. done gets an error only if the
// request could not start or has lost its group. All other errors belong to the request's job. done can be called on
// any goroutine, and before Start returns.
func (rs *Requests) NewRunner(done func(error)) *RequestRunner {
	return &RequestRunner{requests: rs, done: done}
}

// Run starts a request without blocking. cancel notifies the request that its response is no longer needed.
func (rs *Requests) Run(request *LeaderRequest, done func(error)) (cancel func()) {
	r := rs.NewRunner(done)
	r.Start(request)
	return func() { r.Notify(RequestEvent{Cancelled: context.Canceled}) }
}

// RunAndWait runs a request, and blocks until it has completed. The error is the one that NewRunner describes.
//
// If ctx is cancelled or stopping is closed, the request is notified once, and RunAndWait continues to wait: only the
// request can find out whether it had an effect.
func (rs *Requests) RunAndWait(ctx context.Context, request *LeaderRequest, stopping <-chan struct{}) error {
	r, ok := rs.idleRunners.Get().(*RequestRunner)
	if !ok {
		ended := make(chan error, 1)
		r = rs.NewRunner(func(err error) { ended <- err })
		r.ended = ended
	}
	r.Start(request)
	gone := ctx.Done()
	for {
		select {
		case err := <-r.ended:
			rs.idleRunners.Put(r)
			return err
		case <-gone:
			gone = nil
			r.Notify(RequestEvent{Cancelled: ctx.Err()})
		case <-stopping:
			stopping = nil
			r.Notify(RequestEvent{Stopping: true})
		}
	}
}

// Start begins a request. The previous one must have completed.
func (r *RequestRunner) Start(request *LeaderRequest) {
	r.mu.Lock()
	r.request = request
	r.mu.Unlock()
	r.wake()
}

// wake makes the request look at the time and at the status of its group.
func (r *RequestRunner) wake() { r.Notify(RequestEvent{}) }

// Notify passes an event to the request, unless it has completed. The event is handled on this
// goroutine, or on the one that is busy with the request.
func (r *RequestRunner) Notify(ev RequestEvent) {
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
	var isDone bool
	var err error
	for !isDone && len(r.events) > 0 {
		ev = r.events[0]
		r.events = slices.Delete(r.events, 0, 1)
		r.mu.Unlock()
		if isDone, err = r.handle(ev); isDone {
			r.giveUpCalls()
		}
		r.mu.Lock()
	}
	r.isBusy = false
	if isDone {
		r.request, r.events = nil, slices.Delete(r.events, 0, len(r.events))
	}
	r.mu.Unlock()
	if isDone {
		r.done(err) // comes last, because it may start the next request on this runner
	}
}

// handle passes an event to the request, and carries out the action that the request returns.
func (r *RequestRunner) handle(ev RequestEvent) (isDone bool, err error) {
	if ev.call != nil && !r.closeCall(ev.call) {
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
	err = ErrNotStarted // the outcome if the group is not found
	for {
		// This node's replica can have started or stopped meanwhile. The status of a stopped
		// replica names its last known leader forever.
		if g := r.requests.FindGroup(r.request.Group()); g != nil {
			r.group = g
		}
		if r.group == nil { // it may have been removed since the request was made
			if r.request.mustBeDivided() {
				return true, nil
			}
			if r.request.search.reroute() {
				continue
			}
			return true, err
		}
		now := r.requests.Now()
		status := r.group.Status()
		action := r.request.Step(now, status, ev)
		switch {
		case action.Done:
			return true, nil
		case action.Moved:
			r.group, ev = nil, RequestEvent{}
			err = api.ErrOutcomeUnknown // the earlier group may have applied the request
			continue
		case action.Send:
			r.send(now)
		case action.AwaitLeader:
			r.watchStatus(status)
		}
		r.wakeAfter(action.Until - now)
		return false, nil
	}
}

// watchStatus wakes the request when the status of its group is no longer the one that it has seen.
func (r *RequestRunner) watchStatus(seen consensus.ReplicaStatus) {
	r.unwatch = r.group.OnStatusChange(r.wake)
	if !r.group.Status().Equal(seen) {
		r.wake() // it changed before the watch began
	}
}

func (r *RequestRunner) wakeAfter(d time.Duration) {
	if r.timer == nil {
		r.timer = r.requests.AfterFunc(d, r.wake)
		return
	}
	r.timer.Reset(d)
}

// send sends the next message of the request. Its response returns as an event.
func (r *RequestRunner) send(now time.Duration) {
	c := r.spare
	r.spare = nil
	if c == nil {
		c = NewCall(func(response proto.Message, err error) {
			r.Notify(RequestEvent{HasResponse: true, Response: response, Err: err, call: c})
		})
	}
	r.openCalls = append(r.openCalls, c)
	replica, _ := r.group.(GroupClient) // a RemoteGroup never names a local target
	c.Send(now, replica, r.requests.Peers, r.request)
}

// closeCall notes that a call has got its response, and reports whether the request still waits for it. A late
// response to an earlier call must not pass for the response to the current one.
func (r *RequestRunner) closeCall(c *Call) bool {
	i := slices.Index(r.openCalls, c)
	if i < 0 {
		return false // it is from an earlier request
	}
	r.openCalls = slices.Delete(r.openCalls, i, i+1)
	c.Reset()
	r.spare = c
	return i == len(r.openCalls)
}

// giveUpCalls cleans up after a request. Its open calls are not reused, because their responses can still arrive.
func (r *RequestRunner) giveUpCalls() {
	for _, c := range r.openCalls {
		c.GiveUp()
	}
	r.group, r.openCalls = nil, slices.Delete(r.openCalls, 0, len(r.openCalls))
	if r.timer != nil {
		r.timer.Stop()
	}
}
