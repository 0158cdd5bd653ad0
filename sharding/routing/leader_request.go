package routing

import (
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
)

// LeaderRequest is a request on its way to the leader of a group. It chooses the node to send to, interprets the
// responses, and decides whether to retry and when to give up.
//
// It consists of a leaderSearch, which knows where to send and for how long, and a job, which knows what to send. It
// does no I/O and has no clock. Its RequestRunner drives it in a loop:
//
//  1. The runner calls Step with an event: a response, a cancellation, or just the time.
//  2. Step returns an action: send the ReplicaRequest, wait for a leader, continue with another group, or finish.
//  3. The runner carries out the action, and waits for the next event, at most until RequestAction.Until.
//
// The runner gives up open calls only when the request is done. By then, the request has cancelled its queue entry
// itself. Work that runs beside the request, or outlives it, is started through Requests.Dispatch.
//
// A LeaderRequest is used by one goroutine at a time.
type LeaderRequest struct {
	search     leaderSearch
	job        job
	waits      bool // it is abandoned when this node stops
	isCallOpen bool // target has the request and has not responded
	target     Target
}

// job is the content of a LeaderRequest: the messages to send, and the meaning of their responses.
type job interface {
	// buildRequest returns the command or query for a target. It is called before every send.
	buildRequest(now time.Duration, t Target) ReplicaRequest
	// handleResponse classifies a response, carries out the action of retryTable, and reports whether the job is done.
	// After an abandonment, it must either be done or have called beginFinalStep.
	handleResponse(now time.Duration, s *leaderSearch, r response) (done bool)
}

// divisibleJob is a job for several namespaces of one group. It cannot follow a move, which may separate them.
type divisibleJob interface {
	// hasMoved reports whether one of the namespaces belongs to another group now. That ends the request, and its
	// owner divides the rest of the work again.
	hasMoved() bool
}

// delegatingJob is a job that leaves some of its work to sideRequests.
type delegatingJob interface {
	// needsLeader reports whether the next message is for a leader, as opposed to a wait for those requests.
	needsLeader() bool
}

// RequestEvent is an event for a LeaderRequest. The zero value says that time has passed,
// that the status of the group has changed, or that the request begins.
type RequestEvent struct {
	// HasResponse is set if the last ReplicaRequest has got its response, which is Response or Err.
	HasResponse bool
	Response    proto.Message
	Err         error
	// Cancelled, if not nil, is the reason why the response is no longer needed.
	Cancelled error
	// Stopping is set if this node is about to stop.
	Stopping bool
	call     *Call // that has got the response, if a RequestRunner has made it
}

// RequestAction tells the runner of a LeaderRequest how to continue.
type RequestAction struct {
	Done bool // the request has completed
	// Moved: the request continues with another group. Call Step with the status of that
	// group.
	Moved bool
	// Send: send the request's ReplicaRequest to its target.
	Send bool
	// AwaitLeader: the request waits for a leader. Call Step when the status of the group
	// changes.
	AwaitLeader bool
	// Until is when to call Step at the latest.
	Until time.Duration
}

// Group returns the group to which the request goes now. Step changes it when it returns
// an action with Moved.
func (lr *LeaderRequest) Group() consensus.GroupID { return lr.search.group }

// WaitForLeader lets the request look for a leader until a time, if that is later than usual.
func (lr *LeaderRequest) WaitForLeader(until time.Duration) { lr.search.patience = until }

// ReplicaRequest returns the command or query for the target that Step has chosen. Call it once for each send.
func (lr *LeaderRequest) ReplicaRequest(now time.Duration) ReplicaRequest {
	return lr.job.buildRequest(now, lr.target)
}

// Waits reports whether the request can wait for long. Such a request is abandoned when this node stops.
func (lr *LeaderRequest) Waits() bool { return lr.waits }

// Step handles an event, and returns what to do next. st is the status of the group as this node knows it.
func (lr *LeaderRequest) Step(now time.Duration, st consensus.ReplicaStatus, ev RequestEvent) RequestAction {
	group := lr.search.group
	switch {
	case ev.HasResponse && lr.isCallOpen:
		lr.isCallOpen = false
		if lr.job.handleResponse(now, &lr.search, newResponse(lr.target, ev.Response, ev.Err)) {
			return RequestAction{Done: true}
		}
	case ev.Cancelled != nil && !lr.search.isFinalStep:
		return lr.abandon(now, st, response{err: ev.Cancelled, hasClientLeft: true})
	case ev.Stopping && lr.waits && !lr.search.isFinalStep:
		return lr.abandon(now, st, response{err: ErrStopping})
	}
	if lr.isCallOpen {
		if now < lr.search.deadline {
			return RequestAction{Until: lr.search.deadline}
		}
		return lr.abandon(now, st, response{err: ErrNoResponse})
	}
	return lr.planSend(now, st, group)
}

// planSend returns the next action of a request that has no open call. st is the status of group, which the request
// may have left while it handled the last response.
func (lr *LeaderRequest) planSend(
	now time.Duration, st consensus.ReplicaStatus, group consensus.GroupID,
) RequestAction {
	if lr.mustBeDivided() {
		return RequestAction{Done: true}
	}
	if j, ok := lr.job.(delegatingJob); ok && !j.needsLeader() {
		lr.isCallOpen, lr.target = true, Target{}
		return RequestAction{Send: true, Until: lr.search.deadline}
	}
	lr.search.reroute()
	if lr.search.group != group {
		return RequestAction{Moved: true}
	}
	target, retryAt, err := lr.search.nextTarget(now, st)
	switch {
	case err != nil:
		return lr.abandon(now, st, response{err: err})
	case now > lr.search.deadline+maxRetryDelay:
		// The process was paused. The group may have forgotten the outcome, and would apply a retry again (R27).
		return lr.abandon(now, st, response{err: ErrNoResponse})
	case target.Node == 0 && lr.isCutOffRenewal():
		return lr.abandon(now, st, response{err: errCutOff})
	case target.Node == 0:
		return RequestAction{AwaitLeader: true, Until: retryAt}
	}
	lr.isCallOpen, lr.target = true, target
	return RequestAction{Send: true, Until: lr.search.deadline}
}

func (lr *LeaderRequest) mustBeDivided() bool {
	j, ok := lr.job.(divisibleJob)
	return ok && j.hasMoved()
}

// abandon stops waiting for a response. That completes the request, unless its job has a final step, such as the
// Cancel of an acquire.
func (lr *LeaderRequest) abandon(now time.Duration, st consensus.ReplicaStatus, r response) RequestAction {
	r.kind = abandoned
	if lr.isCallOpen {
		r.kind = interrupted
	}
	lr.isCallOpen = false
	if lr.job.handleResponse(now, &lr.search, r) {
		return RequestAction{Done: true}
	}
	return lr.Step(now, st, RequestEvent{})
}
