package routing

import (
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
)

// LeaderRequest is a request on its way to the leader of a group. It chooses the node to
// ask, interprets the answers, and decides whether to ask again and when to give up. It is a
// plain value: its RequestRunner calls Step with each event and carries out the returned
// action. The runner abandons unanswered questions only when the request ends: by then, the
// request has cancelled its queue entry itself. Work that runs beside the request, or outlives
// it, is started through Requests.Dispatch.
//
// A LeaderRequest is used by one goroutine at a time.
type LeaderRequest struct {
	search     leaderSearch
	job        job
	waits      bool // it ends when this node stops
	isCallOpen bool // target has the request and has not responded
	target     Target
}

// job is the content of a LeaderRequest.
type job interface {
	// buildRequest returns the command or query for a target. It is called before every send.
	buildRequest(now time.Duration, t Target) Question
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
	// needsLeader reports whether the next question is for a leader, as opposed to a wait for those requests.
	needsLeader() bool
}

// RequestEvent is an event for a LeaderRequest. The zero value says that time has passed,
// that the status of the group has changed, or that the request begins.
type RequestEvent struct {
	// Answered: the question asked last has its answer.
	Answered bool
	Answer   proto.Message
	Err      error
	// Gone, if not nil, is the reason why the answer is no longer needed.
	Gone error
	// Stopping: this node is about to stop.
	Stopping bool
	call     *Call // of the answer, if a RequestRunner has sent the question
}

// RequestAction tells the runner of a LeaderRequest how to continue.
type RequestAction struct {
	Done bool // the request has ended
	// Moved: the request continues with another group. Call Step with the status of that
	// group.
	Moved bool
	// Ask: send the question of the request to its target.
	Ask bool
	// Seek: the request waits for a leader. Call Step when the status of the group
	// changes.
	Seek bool
	// Until is when to call Step at the latest.
	Until time.Duration
}

// Group returns the group to which the request goes now. Step changes it when it returns
// an action with Moved.
func (e *LeaderRequest) Group() consensus.GroupID { return e.search.group }

// WaitForLeader lets the request look for a leader until a time, if that is later than usual.
func (e *LeaderRequest) WaitForLeader(until time.Duration) { e.search.patience = until }

// Question returns the question for the target that Step has chosen.
func (e *LeaderRequest) Question(now time.Duration) Question {
	return e.job.buildRequest(now, e.target)
}

// Waits tells whether the request can wait for long, so that it ends when this node stops.
func (e *LeaderRequest) Waits() bool { return e.waits }

// Step handles an event. st is the status of the group as this node knows it.
func (e *LeaderRequest) Step(now time.Duration, st consensus.ReplicaStatus, ev RequestEvent) RequestAction {
	group := e.search.group
	switch {
	case ev.Answered && e.isCallOpen:
		e.isCallOpen = false
		if e.job.handleResponse(now, &e.search, newResponse(e.target, ev.Answer, ev.Err)) {
			return RequestAction{Done: true}
		}
	case ev.Gone != nil && !e.search.isFinalStep:
		return e.abandon(now, st, response{err: ev.Gone, hasClientLeft: true})
	case ev.Stopping && e.waits && !e.search.isFinalStep:
		return e.abandon(now, st, response{err: ErrStopping})
	}
	if e.isCallOpen {
		if now < e.search.deadline {
			return RequestAction{Until: e.search.deadline}
		}
		return e.abandon(now, st, response{err: ErrNoAnswer})
	}
	if j, ok := e.job.(divisibleJob); ok && j.hasMoved() {
		return RequestAction{Done: true}
	}
	if j, ok := e.job.(delegatingJob); ok && !j.needsLeader() {
		e.isCallOpen, e.target = true, Target{}
		return RequestAction{Ask: true, Until: e.search.deadline}
	}
	e.search.reroute()
	if e.search.group != group {
		return RequestAction{Moved: true}
	}
	t, again, err := e.search.nextTarget(now, st)
	switch {
	case err != nil:
		return e.abandon(now, st, response{err: err})
	case now > e.search.deadline+maxRepeatDelay:
		return e.abandon(now, st, response{err: ErrNoAnswer})
	case t.Node == 0 && e.isCutOffRenewal():
		return e.abandon(now, st, response{err: errCutOff})
	case t.Node == 0:
		return RequestAction{Seek: true, Until: again}
	}
	e.isCallOpen, e.target = true, t
	return RequestAction{Ask: true, Until: e.search.deadline}
}

// abandon ends the request without a response, unless its job has a final step.
func (e *LeaderRequest) abandon(now time.Duration, st consensus.ReplicaStatus, r response) RequestAction {
	r.kind = abandoned
	if e.isCallOpen {
		r.kind = interrupted
	}
	e.isCallOpen = false
	if e.job.handleResponse(now, &e.search, r) {
		return RequestAction{Done: true}
	}
	return e.Step(now, st, RequestEvent{})
}
