package routing

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// Dispatch runs a request that a group's leader sends for itself, without blocking. done is
// called once, on any goroutine, when the request has ended, or with the error that kept it
// from starting. cancel tells that the answer is not needed any more.
type Dispatch func(e *LeaderRequest, done func(error)) (cancel func())

// Message is the job of a request between groups. It is repeated until it is answered, except
// an acquire that may have been applied: only a transaction keeps a late copy from being granted.
type Message struct {
	Command *leasepb.Command
	Query   proto.Message
	answer  proto.Message
	err     error
	// MaybeDone: the command may have been applied, though its answer did not arrive.
	MaybeDone bool
}

// question implements job.
func (m *Message) question(time.Duration, Target) Question {
	if m.Command == nil {
		return Question{Query: m.Query}
	}
	if p := m.Command.GetPrepare(); p != nil {
		p.Acquire.Attempt.SendCount++ // an answer to an earlier send is ignored
	}
	m.Command.Format = max(m.Command.Format, lease.OldestFormat)
	return Question{Command: shardpb.MustMarshal(m.Command)}
}

// judge implements job.
func (m *Message) judge(now time.Duration, s *search, t Target, answer proto.Message, err error) bool {
	if r, ok := answer.(*leasepb.Result); err == nil && ok && r.Code == leasepb.Code_WRONG_GROUP {
		err = lease.ErrWrongGroup
	}
	if err == nil {
		m.answer, m.err = answer, nil
		return true
	}
	if isSettled(err) {
		s.answered()
		return false
	}
	m.err, m.MaybeDone = err, m.MaybeDone || maybeDone(err)
	s.failed(now, t, err)
	return m.MaybeDone && m.Command.GetAcquire() != nil
}

// MessageAnswer returns the answer to a Message that has ended, or nil and an error. dispatchErr is
// the error with which Dispatch has ended the request.
func MessageAnswer[T proto.Message](m *Message, dispatchErr error) (T, error) {
	answer, ok := m.answer.(T)
	if !ok {
		return answer, cmp.Or(dispatchErr, m.err, ErrUnexpectedAnswer)
	}
	return answer, nil
}

// leave implements job.
func (m *Message) leave(_ time.Duration, why leaving, open bool) (job, time.Duration) {
	m.err, m.MaybeDone = why.err, m.MaybeDone || open
	return nil, 0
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
