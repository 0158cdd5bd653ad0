package routing

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// The leader of a group sometimes needs another group: to prepare a multi-lock, to free the locks of a lease that has
// ended, or to move namespaces. Such a request meets the same elections and lost responses as a client's. It is sent
// again until its deadline, so it must be harmless if it arrives twice, and its sender must assume that one that has
// failed may have been applied.

// Dispatch runs a request that a group's leader sends for itself, without blocking. done is
// called once, on any goroutine, when the request has ended, or with the error that kept it
// from starting. cancel tells that the answer is not needed any more.
type Dispatch func(e *LeaderRequest, done func(error)) (cancel func())

// Message is the job of a request between groups. It is retried until it has a response or its deadline passes.
//
// An acquire belongs in a client's command, which its group remembers (R27). As a Message, it fails with
// api.ErrOutcomeUnknown when a send may have been applied, because a late copy could be granted again.
type Message struct {
	Command *leasepb.Command
	Query   proto.Message
	answer  proto.Message
	err     error
}

// buildRequest implements job.
func (m *Message) buildRequest(time.Duration, Target) ReplicaRequest {
	if m.Command == nil {
		return ReplicaRequest{Query: m.Query}
	}
	if p := m.Command.GetPrepare(); p != nil {
		p.Acquire.Attempt.SendCount++ // an answer to an earlier send is ignored
	}
	m.Command.Format = max(m.Command.Format, formats.Oldest)
	return ReplicaRequest{Command: shardpb.MustMarshal(m.Command)}
}

// handleResponse implements job. It follows retryTable, except that an acquire that may have been applied is not sent
// again.
func (m *Message) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	mayBeApplied := r.kind == lost || r.kind == movedInQueue || r.kind == rejected
	if mayBeApplied && m.Command.GetAcquire() != nil {
		m.err = r.errorFor(failUnknown)
		return true
	}
	st := delivering
	a := st.advance(now, s, r)
	if a == complete {
		m.answer = r.message
	}
	m.err = r.errorFor(a)
	return st == finished
}

// MessageResponse returns the answer to a Message that has ended, or nil and an error. dispatchErr is
// the error with which Dispatch has ended the request.
func MessageResponse[T proto.Message](m *Message, dispatchErr error) (T, error) {
	answer, ok := m.answer.(T)
	if !ok {
		return answer, cmp.Or(dispatchErr, m.err, ErrUnexpectedResponse)
	}
	return answer, nil
}

// RefusalError returns the error of a command that the system group has refused.
func RefusalError(a *shardpb.SystemApplied) error {
	switch a.RefusalCode {
	case RefusalNotFound:
		return &api.NotFoundError{Reason: a.Refused}
	case RefusalKeyMismatch:
		return lease.ErrIdempotencyMismatch
	case RefusalQuotaExceeded:
		return lease.ErrQuotaExceeded
	}
	return &api.RefusedError{Code: api.RefusalCode(a.RefusalCode), Detail: a.Refused}
}

// Codes of refusals that are not an api.RefusalCode.
const (
	RefusalNotFound      = "not_found"
	RefusalKeyMismatch   = "idempotency_mismatch"
	RefusalQuotaExceeded = "quota_exceeded"
)
