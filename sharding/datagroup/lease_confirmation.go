package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A group can grant a lock to a lease that is stored in another group, the lease's home, without knowing whether the
// lease is still alive. If it has expired, the client would start to work under a lock that is about to be released. So
// the node that serves the client confirms the lease with the home group's leader before it reports the grant (R29).
// This file is that leader's side.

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
	regained := forget.GetForgetLostLocks()
	l.keepGrants(regained, func(kept []*leasepb.Grant, err error) {
		if err != nil {
			reply.Settle(nil, l.errNotDone())
			return
		}
		regained.Grants = kept // the others are gone again, so their locks stay lost
		l.proposeCommand(forget, func(err error) {
			if err != nil {
				reply.Settle(nil, err)
				return
			}
			l.confirmLease(l.now, &shardpb.ConfirmLeaseQuery{Lease: q.Lease, Grants: kept}).settle(reply)
		})
	})
	return queryReply{pending: reply}
}

// keepGrants calls done with those of the regained locks that their group will not take back. A withdrawal could
// otherwise free a lock whose loss is forgotten, while the client relies on its earlier grant (S1).
func (l *shardLeader) keepGrants(regained *leasepb.ForgetLostLocks, done func(kept []*leasepb.Grant, err error)) {
	keep := &leasepb.Command{Op: &leasepb.Command_KeepGrants{
		KeepGrants: &leasepb.KeepGrants{Lease: regained.Lease, Grants: regained.Grants},
	}}
	to, message := lease.HashNamespace(regained.Grants[0].Namespace), routing.Message{Command: keep}
	l.sendMessage(to, message, participantTimeout, func(_ time.Duration, r *leasepb.Result, err error) {
		if err == nil {
			err = lease.ResultError(r)
		}
		done(r.GetGrants(), err)
	})
}
