package routing

import (
	"errors"
	"time"

	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// BlockingQuery is the job of a blocking query. At the end of its wait, it sends
// ImmediateQuery, which the leader answers at once.
type BlockingQuery struct {
	QueryRequest
	ImmediateQuery any
	WaitUntil      time.Duration
}

func (j *BlockingQuery) judge(now time.Duration, s *search, t Target, answer any, err error) bool {
	// Format 1: v0.1.0 answers at once, whether or not the lock has changed.
	if v, ok := answer.(*leasepb.LockView); ok && err == nil && v.Index <= j.Query.(*shardpb.LockQuery).After {
		s.begin(now)
		s.refused, s.pause = t, now+PollInterval
		return false
	}
	return j.QueryRequest.judge(now, s, t, answer, err)
}

// PollInterval is the pause between two queries to a leader that does not let them wait.
const PollInterval = 200 * time.Millisecond

func (j *BlockingQuery) leave(now time.Duration, why leaving, open bool) (job, time.Duration) {
	if why.gone || errors.Is(why.err, ErrStopping) {
		return j.QueryRequest.leave(now, why, open)
	}
	j.Query = j.ImmediateQuery
	return &j.QueryRequest, now + AnswerTimeout
}

// NewBlockingRequest is NewRequestByHash for a blocking query.
func (c *Requests) NewBlockingRequest(hash uint64, j *BlockingQuery) *LeaderRequest {
	e := c.NewRequestByHash(hash, j)
	e.limit, e.waits = j.WaitUntil, true
	e.search.patience, e.search.latest = j.WaitUntil, j.WaitUntil // the group may elect a leader meanwhile
	return e
}
