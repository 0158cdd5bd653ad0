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
func (d *Promise) Abandon() {
	if !d.IsSettled && d.OnAbandon != nil {
		d.OnAbandon()
	}
}

// LoseLink implements PendingResponse.
func (d *Promise) LoseLink() { d.Abandon() }

var _ PendingResponse = (*Promise)(nil)

// Then implements PendingResponse.
func (d *Promise) Then(f func(proto.Message, error)) {
	if d.IsSettled {
		f(d.Respond, d.Err)
		return
	}
	d.OnSettled = f
}

// Settle gives the answer. Only the first call has an effect.
func (d *Promise) Settle(answer proto.Message, err error) {
	if d.IsSettled {
		return
	}
	d.IsSettled, d.Respond, d.Err = true, answer, err
	if d.OnSettled != nil {
		d.OnSettled(answer, err)
	}
}
