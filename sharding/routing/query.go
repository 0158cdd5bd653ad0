package routing

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/sharding/shardpb"
)

// QueryRequest is the job of a query, or of a command for the system group, which may be applied twice.
type QueryRequest struct {
	Query   proto.Message
	Command []byte // instead of Query
	Err     error
	answer  proto.Message
	state   state // 0 before the first response
}

func (j *QueryRequest) buildRequest(time.Duration, Target) ReplicaRequest {
	return ReplicaRequest{Query: j.Query, Command: j.Command}
}

func (j *QueryRequest) initialState() state {
	if _, changesTTL := j.Query.(*shardpb.ChangeTTL); changesTTL || j.Command != nil {
		return updating
	}
	return reading
}

func (j *QueryRequest) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	j.advance(now, s, r)
	return j.state == finished
}

// advance looks up a response in retryTable, stores the result or the error if it ends the request, and returns the
// action.
func (j *QueryRequest) advance(now time.Duration, s *leaderSearch, r response) action {
	if r.kind == overloaded && j.Command != nil {
		r.kind = notApplied // commands of the system group are too rare to add to the load
	}
	j.state = cmp.Or(j.state, j.initialState())
	a := j.state.advance(now, s, r)
	if a == complete {
		j.answer = r.message
	}
	j.Err = r.errorFor(a)
	return a
}
