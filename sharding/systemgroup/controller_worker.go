package systemgroup

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// The controller's durations are those for the default election timeout, and grow with a longer one.
const (
	// controllerStepTimeout limits the time in which a group must carry out a step.
	controllerStepTimeout = 3 * time.Second
	// The pause before a retry doubles from minRetryPause to maxRetryPause.
	minRetryPause = 50 * time.Millisecond
	maxRetryPause = 400 * time.Millisecond
	// maxGroupRequests is the number of groups with which one activity of the controller talks at a time.
	maxGroupRequests = 64
)

func (ctl *clusterController) scaled(d time.Duration) time.Duration {
	return ctl.system.requests.ScaleTimeout(d)
}

// backoff returns first, doubled for each failure, but at most limit.
func backoff(first, limit time.Duration, failures int) time.Duration {
	return min(first<<min(failures, 16), limit)
}

// A worker takes one step after the other, and waits for nothing that other workers do. It is a plain value and no
// goroutine: the controller begins its next step when it is ready.
type worker struct {
	*clusterController
	pending  int           // proposals and requests without a response
	retryAt  time.Duration // when to continue after a failure
	failures int           // since the last step that had an effect
}

// isReady reports whether the next step may begin. During a pause, it schedules a wakeup for the end.
func (w *worker) isReady() bool { return w.pending == 0 && w.isDue(w.retryAt) }

func (w *worker) retryLater() {
	w.retryAt = w.now + w.scaled(backoff(minRetryPause, maxRetryPause, w.failures))
	w.failures++
	w.wakeAt = consensus.EarlierTime(w.wakeAt, w.retryAt)
}

// proposeCommand proposes a command to the system group. The next step reads its effect from the state.
func (w *worker) proposeCommand(cmd *shardpb.SystemCommand) {
	w.pending++
	w.propose(cmd, func(applied any, err error) {
		w.pending--
		if a, ok := applied.(*shardpb.SystemApplied); err != nil || !ok || a.Refused != "" {
			w.retryLater()
			return
		}
		w.failures = 0
	})
}

// propose appends a command to the log in this term, or not at all.
func (ctl *clusterController) propose(cmd *shardpb.SystemCommand, done func(applied any, err error)) {
	cmd.AtUnixMs = ctl.system.requests.WallClock().UnixMilli()
	proposal := consensus.Proposal{Data: shardpb.MustMarshal(cmd), RequiredTerm: ctl.system.term, Done: done}
	ctl.proposals = append(ctl.proposals, proposal)
}

func (w *worker) stepTimeout() time.Duration { return w.scaled(controllerStepTimeout) }

// askGroupLeader sends a request to the leader of a group. It calls heard on the system group's goroutine, unless
// this leadership ends before. A result that refuses a command is an error.
func askGroupLeader[T proto.Message](
	w *worker, group consensus.GroupID, m *routing.Message, within time.Duration, heard func(answer T, err error),
) {
	requests := w.system.requests
	w.pending++
	w.lastRequest++
	number := w.lastRequest
	e := requests.NewLeaderRequest(group, m)
	e.WaitForLeader(requests.Now() + within)
	w.openRequests[number] = requests.Send(routing.SystemGroup, e, within, func(now time.Duration, err error) {
		if w.stopped {
			return
		}
		w.now = now
		w.pending--
		delete(w.openRequests, number)
		answer, err := routing.MessageResponse[T](m, err)
		result, _ := proto.Message(answer).(*leasepb.Result)
		heard(answer, cmp.Or(err, lease.ResultError(result)))
	})
}

// askOrRetry is askGroupLeader for a step that the worker retries after any error.
func askOrRetry[T proto.Message](
	w *worker, group consensus.GroupID, m *routing.Message, within time.Duration, then func(answer T),
) {
	askGroupLeader(w, group, m, within, func(answer T, err error) {
		if err != nil {
			w.retryLater()
			return
		}
		then(answer)
	})
}

// groupQuery is a query for the leader of a group.
type groupQuery struct {
	group consensus.GroupID
	query proto.Message
}

// queryGroups sends queries, maxGroupRequests at a time, as one step of a worker. then gets the responses in the
// order of the queries, with nil for each query that has failed.
func (w *worker) queryGroups[T proto.Message](queries []groupQuery, then func(responses []T)) {
	responses := make([]T, len(queries))
	if len(queries) == 0 {
		then(responses)
		return
	}
	sent, finished := 0, 0
	var sendNext func()
	sendNext = func() {
		i := sent
		sent++
		m := &routing.Message{Query: queries[i].query}
		askGroupLeader(w, queries[i].group, m, w.stepTimeout(), func(response T, err error) {
			if err == nil {
				responses[i] = response
			}
			finished++
			switch {
			case sent < len(queries):
				sendNext()
			case finished == len(queries):
				then(responses)
			}
		})
	}
	for sent < min(len(queries), maxGroupRequests) {
		sendNext()
	}
}
