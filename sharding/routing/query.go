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

func (query *QueryRequest) buildRequest(time.Duration, Target) ReplicaRequest {
	return ReplicaRequest{Query: query.Query, Command: query.Command}
}

func (query *QueryRequest) initialState() state {
	if _, changesTTL := query.Query.(*shardpb.ChangeTTL); changesTTL || query.Command != nil {
		return updating
	}
	return reading
}

func (query *QueryRequest) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	query.advance(now, s, r)
	return query.state == finished
}

// advance looks up a response in retryTable, stores the result or the error if it ends the request, and returns the
// action.
func (query *QueryRequest) advance(now time.Duration, s *leaderSearch, r response) action {
	if r.kind == overloaded && query.Command != nil {
		r.kind = notApplied // commands of the system group are too rare to add to the load
	}
	query.state = cmp.Or(query.state, query.initialState())
	a := query.state.advance(now, s, r)
	if a == complete {
		query.answer = r.message
	}
	query.Err = r.errorFor(a)
	return a
}
