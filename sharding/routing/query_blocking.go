package routing

import (
	"errors"
	"time"

	"google.golang.org/protobuf/proto"
)

// A client can ask to wait until a lock changes, or until a namespace has new events: a blocking query. The leader then
// holds its response back, and nothing may happen for the whole wait. That is no failure, so when the time is over, the
// node asks for the current state and returns that.

// BlockingQuery is the job of a blocking query. At the end of its wait, it sends
// ImmediateQuery, which the leader answers at once.
type BlockingQuery struct {
	QueryRequest
	ImmediateQuery proto.Message
	WaitUntil      time.Duration
}

// handleResponse implements job. When the wait is over, it continues with ImmediateQuery instead of failing.
func (j *BlockingQuery) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	if r.isAbandonment() && !r.hasClientLeft && !errors.Is(r.err, ErrStopping) && !s.isFinalStep {
		r.kind = waitOver
	}
	if j.advance(now, s, r) == readNow {
		j.Query = j.ImmediateQuery
		s.beginFinalStep(s.hash, now+ResponseTimeout)
	}
	return j.state == finished
}

// NewBlockingRequest is NewRequestByHash for a blocking query.
func (c *Requests) NewBlockingRequest(hash uint64, j *BlockingQuery) *LeaderRequest {
	e := c.NewRequestByHash(hash, j)
	e.waits = true
	e.search.patience, e.search.deadline = j.WaitUntil, j.WaitUntil // the group may elect a leader meanwhile
	return e
}
