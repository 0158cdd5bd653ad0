package routing

import "google.golang.org/protobuf/proto"

// PendingResponse is an answer that a group's leader does not know yet: it needs a later entry, or
// another group. It belongs to the group's goroutine.
type PendingResponse interface {
	// Then calls f with the answer, immediately if it is known.
	Then(f func(answer proto.Message, err error))
	// Abandon tells that the answer is not needed any more.
	Abandon()
	// LoseLink tells that the answer would not arrive, because the link to the node that
	// asked is lost. That node may ask again.
	LoseLink()
}

// Promise is a PendingResponse that is settled once.
type Promise struct {
	OnSettled func(proto.Message, error)
	Respond   proto.Message
	Err       error
	IsSettled bool
	// OnAbandon, if set, is called when the answer is not needed any more.
	OnAbandon func()
	// ErrLeadershipLost is the answer if the leadership ends first.
	ErrLeadershipLost error
}

// Abandon implements PendingResponse.
func (p *Promise) Abandon() {
	if !p.IsSettled && p.OnAbandon != nil {
		p.OnAbandon()
	}
}

// LoseLink implements PendingResponse.
func (p *Promise) LoseLink() { p.Abandon() }

var _ PendingResponse = (*Promise)(nil)

// Then implements PendingResponse.
func (p *Promise) Then(f func(proto.Message, error)) {
	if p.IsSettled {
		f(p.Respond, p.Err)
		return
	}
	p.OnSettled = f
}

// Settle gives the answer. Only the first call has an effect.
func (p *Promise) Settle(answer proto.Message, err error) {
	if p.IsSettled {
		return
	}
	p.IsSettled, p.Respond, p.Err = true, answer, err
	if p.OnSettled != nil {
		p.OnSettled(answer, err)
	}
}
