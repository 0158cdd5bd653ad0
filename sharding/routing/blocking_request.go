package routing

import (
	"errors"
	"time"

	"google.golang.org/protobuf/proto"
)

// BlockingQuery is the job of a blocking query. At the end of its wait, it sends
// ImmediateQuery, which the leader answers at once.
type BlockingQuery struct {
	QueryRequest
	ImmediateQuery proto.Message
	WaitUntil      time.Duration
}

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
