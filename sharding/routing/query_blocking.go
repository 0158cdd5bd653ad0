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
func (query *BlockingQuery) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	if r.isAbandonment() && !r.hasClientLeft && !errors.Is(r.err, ErrStopping) && !s.isFinalStep {
		r.kind = waitOver
	}
	if query.advance(now, s, r) == readNow {
		query.Query = query.ImmediateQuery
		s.beginFinalStep(s.hash, now+ResponseTimeout)
	}
	return query.state == finished
}

// NewBlockingRequest is NewRequestByHash for a blocking query.
func (rs *Requests) NewBlockingRequest(hash uint64, query *BlockingQuery) *LeaderRequest {
	req := rs.NewRequestByHash(hash, query)
	req.waits = true
	// The group may elect a leader meanwhile.
	req.search.patience, req.search.deadline = query.WaitUntil, query.WaitUntil
	return req
}
