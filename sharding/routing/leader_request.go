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
// request has cancelled its queue entry itself.
//
// A LeaderRequest is used by one goroutine at a time.
type LeaderRequest struct {
	search search
	job    job
	limit  time.Duration // for the answer
	waits  bool          // it ends when this node stops
	asking bool          // target was asked and has not answered
	target Target
	// firstHash is the hash with which the search began, and to which it returns to clean up.
	firstHash uint64
	// left: the answer is no longer needed, or the time is over. The job only cleans up.
	left bool
}

// job is the content of a LeaderRequest.
type job interface {
	// question returns the command or query for a target. It is called before every
	// attempt.
	question(now time.Duration, t Target) Question
	// judge takes an answer and tells whether the job is done. If not, it has passed the
	// reason to the search.
	judge(now time.Duration, s *search, t Target, answer proto.Message, err error) (done bool)
	// leave is called when there will be no answer, with the reason. open tells that a replica
	// was asked and may still carry out the question. leave returns a job that cleans up
	// before the request ends, and its time limit, or nil.
	leave(now time.Duration, why leaving, open bool) (then job, until time.Duration)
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
func (e *LeaderRequest) Question(now time.Duration) Question { return e.job.question(now, e.target) }

// Waits tells whether the request can wait for long, so that it ends when this node stops.
func (e *LeaderRequest) Waits() bool { return e.waits }

// Step handles an event. st is the status of the group as this node knows it.
func (e *LeaderRequest) Step(now time.Duration, st consensus.ReplicaStatus, ev RequestEvent) RequestAction {
	group := e.search.group
	switch {
	case ev.Answered && e.asking:
		e.asking = false
		if e.job.judge(now, &e.search, e.target, ev.Answer, ev.Err) {
			return RequestAction{Done: true}
		}
		if e.search.group != group {
			return RequestAction{Moved: true}
		}
	case ev.Gone != nil && !e.left:
		return e.leave(now, st, leaving{err: ev.Gone, gone: true})
	case ev.Stopping && e.waits && !e.left:
		return e.leave(now, st, leaving{err: ErrStopping})
	}
	if !e.asking && e.search.reroute() {
		return RequestAction{Moved: true}
	}
	if e.asking {
		if now < e.limit {
			return RequestAction{Until: e.limit}
		}
		return e.leave(now, st, leaving{err: ErrNoAnswer})
	}
	t, again, err := e.search.next(now, st)
	switch {
	case err != nil:
		return e.leave(now, st, leaving{err: err})
	case now > e.limit+maxRepeatDelay:
		return e.leave(now, st, leaving{err: ErrNoAnswer})
	case t.Node == 0:
		return RequestAction{Seek: true, Until: again}
	}
	e.asking, e.target = true, t
	return RequestAction{Ask: true, Until: e.limit}
}

// leave ends the request, or gives it a job that cleans up first.
func (e *LeaderRequest) leave(now time.Duration, st consensus.ReplicaStatus, why leaving) RequestAction {
	then, until := e.job.leave(now, why, e.asking)
	if then == nil {
		return RequestAction{Done: true}
	}
	e.job, e.left, e.asking, e.limit = then, true, false, until
	e.search = search{group: e.search.group, requests: e.search.requests, follows: e.search.follows, hash: e.firstHash, patience: until, latest: until}
	return e.Step(now, st, RequestEvent{})
}

// leaving says why a request ends without an answer.
type leaving struct {
	err  error
	gone bool // the client has gone
}
