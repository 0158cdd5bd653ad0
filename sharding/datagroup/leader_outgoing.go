package datagroup

import (
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/sharding/routing"
)

// A leader sometimes needs another group, for example to reserve a lock there or to release those of an expired lease.
// By the time that the response arrives, the leader may have been replaced, or may no longer need it. Such a response
// must not change anything, so this file drops it.

// outgoing is a request of a leader to the group that has a namespace.
type outgoing struct {
	routing.Message
	cancel func()
	over   bool
}

// sendMessage asks the group that has a namespace, given by its hash, within a time limit. heard is
// called later on the group's goroutine, with the answer or with nil and an error, unless the
// request is recalled or the leadership ends.
func (l *shardLeader) sendMessage[T proto.Message](to uint64, m routing.Message, within time.Duration, heard func(now time.Duration, answer T, err error)) *outgoing {
	o := &outgoing{Message: m, cancel: func() {}}
	deliver := func(now time.Duration, err error) {
		if o.over || l.shard.leader != l {
			return
		}
		o.over, l.now = true, now
		answer, err := routing.MessageResponse[T](&o.Message, err)
		heard(now, answer, err)
	}
	if c := l.shard.requests; c.Topology() == nil || c.Dispatch == nil {
		l.scheduleTask(0, func() { deliver(l.now, routing.ErrNoCluster) })
	} else {
		o.cancel = c.Send(l.shard.id, c.NewRequestByHash(to, &o.Message), within, deliver)
	}
	return o
}

// recall ends a request if its answer is not needed any more.
func (o *outgoing) recall() {
	if o != nil && !o.over {
		o.over = true
		o.cancel()
	}
}
