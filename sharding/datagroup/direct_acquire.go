package datagroup

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// The first lock that a lease takes in a namespace of another group needs a transaction. The group then
// keeps a remote lease, and grants further locks alone. The acquire goes through the leader of the
// lease's home group, which knows whether the lease lives and for how long.

// acquireDirectly sends an acquire to the group of its locks. A quorum has confirmed the leadership after
// the acquire had arrived, so the lease was alive, and the remaining time of its TTL is certain (R5).
func (c *coordinator) acquireDirectly(q *shardpb.AcquireQuery) queryReply {
	l, op := c.leader, q.Command.GetAcquire()
	if len(op.GetLocks()) == 0 || !l.shard.State.AddressToLockGroup(op) {
		return queryReply{message: &leasepb.Result{Code: leasepb.Code_NEEDS_TRANSACTION}}
	}
	d := l.newPromise(routing.ErrLeaderChanged)
	var sent *outgoing
	sent = sendMessage(l, lease.HashNamespace(op.Locks[0].Namespace), routing.Message{Command: q.Command}, participantTimeout, func(now time.Duration, r *leasepb.Result, err error) {
		switch {
		case err == nil:
		case sent.MaybeDone:
			d.Settle(nil, routing.ErrLeaderChanged)
			return
		default: // the other group has no leader: a transaction can end without locks for certain
			d.Settle(&leasepb.Result{Code: leasepb.Code_NEEDS_TRANSACTION}, nil)
			return
		}
		id := lease.IDFromBytes(op.Lease)
		if !l.shard.State.OwnsHash(id.HomeHash()) {
			d.Settle(nil, routing.ErrNamespaceMoving)
			return
		}
		whole := l.shard.State.CompleteResult(id, r)
		if r.Code == leasepb.Code_OK && whole.Code == leasepb.Code_NEEDS_TRANSACTION {
			d.Settle(nil, routing.ErrLeaderChanged) // the locks are granted
			return
		}
		l.completeResult(now, whole)
		d.Settle(whole, nil)
	})
	return queryReply{pending: d}
}

// idleLeaseTime is the longest time for which a group keeps a remote lease that has no locks in a
// namespace.
const idleLeaseTime = 10 * time.Second

// idleLeases are remote leases that have lost their last lock in a namespace since their records were
// last removed. Those that an earlier leader has found stay until they are used again, or end.
type idleLeases struct {
	found     map[leaseInNamespace]bool
	removalAt time.Duration // 0: none was found
}

func (i *idleLeases) noteIdle(now time.Duration, leases []lease.EmptyRemoteLease) {
	for _, idle := range leases {
		i.found[leaseInNamespace{idle.Lease, idle.Namespace}] = true
		i.removalAt = consensus.EarlierTime(i.removalAt, now+idleLeaseTime)
	}
}

// proposeRemoval proposes to remove the records when their time is over. Leases that have a lock again
// keep theirs.
func (i *idleLeases) proposeRemoval(l *shardLeader) {
	if i.removalAt == 0 || l.now < i.removalAt {
		return
	}
	all := slices.SortedFunc(maps.Keys(i.found), func(a, b leaseInNamespace) int {
		return cmp.Or(bytes.Compare(a.lease[:], b.lease[:]), cmp.Compare(a.namespace, b.namespace))
	})
	clear(i.found)
	i.removalAt = 0
	for batch := range slices.Chunk(all, maxAcksPerEntry) {
		cmd := &leasepb.RemoveIdleLeases{}
		for _, idle := range batch {
			cmd.Leases = append(cmd.Leases, &leasepb.EmptyRemoteLease{Lease: idle.lease[:], Namespace: idle.namespace})
		}
		l.proposeCommand(&leasepb.Command{Op: &leasepb.Command_RemoveIdleLeases{RemoveIdleLeases: cmd}}, func(error) {})
	}
}
