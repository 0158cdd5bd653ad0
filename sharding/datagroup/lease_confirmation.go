package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/sharding/shardpb"
)

// confirmLease tells the serving node of an acquire in another group whether the lease is alive, and for how long. A
// quorum has confirmed the leadership after the query arrived, so both are certain (R5, R29).
func (l *shardLeader) confirmLease(now time.Duration, q *shardpb.ConfirmLeaseQuery) queryReply {
	id := lease.IDFromBytes(q.Lease)
	if !l.shard.State.OwnsHash(id.HomeHash()) {
		return queryReply{err: lease.ErrWrongGroup}
	}
	result, forget := l.shard.State.ConfirmLease(id, q.Grants)
	if forget == nil {
		l.completeResult(now, result)
		return queryReply{message: result}
	}
	// The client's next keepalive must not report the new grant as lost (R24).
	reply := l.newPromise(l.errNotDone())
	l.proposeCommand(forget, func(err error) {
		if err != nil {
			reply.Settle(nil, err)
			return
		}
		l.confirmLease(l.now, q).settle(reply)
	})
	return queryReply{pending: reply}
}
