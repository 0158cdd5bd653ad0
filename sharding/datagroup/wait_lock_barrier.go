package datagroup

import (
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// Before a forced release takes a lock away, it may have to wait for another group, for example to record the loss with
// the holder's lease. New holders that arrived meanwhile could keep it from ever finishing, so it closes the lock to
// them with a barrier (R24). This file delays the responses to the requests that a barrier has turned away, until it is
// gone or their time is over.

// barrierWaits are the requests that met the barrier of a forced release (R24). The lock may be free for them in a
// moment, so they wait for the end of the barrier as they would for that of an intent.
type barrierWaits struct {
	locks []*lockBehindBarrier // seldom more than one
}

type lockBehindBarrier struct {
	name          lockName
	requests      []*blockedRequest
	firstDeadline time.Duration
}

// blockRequest lets a request wait for the end of a lock's barrier.
func (b *barrierWaits) blockRequest(l *shardLeader, lock *leasepb.LockView, request *blockedRequest) *routing.Promise {
	name := lockName{lock.Namespace, lock.Lock}
	i := slices.IndexFunc(b.locks, func(o *lockBehindBarrier) bool { return o.name == name })
	if i < 0 {
		i = len(b.locks)
		b.locks = append(b.locks, &lockBehindBarrier{name: name})
	}
	request.promise = l.newPromise(l.errNotDone())
	closed := b.locks[i]
	closed.requests = append(closed.requests, request)
	closed.firstDeadline = consensus.EarlierTime(closed.firstDeadline, request.blockedUntil)
	return request.promise
}

// answerRequests responds to the requests whose barrier has ended or moved away, so that they are sent again, and to
// those that have waited long enough.
func (b *barrierWaits) answerRequests(l *shardLeader) {
	b.locks = slices.DeleteFunc(b.locks, func(closed *lockBehindBarrier) bool {
		if l.shard.State.HasBarrier(closed.name.namespace, closed.name.lock) {
			closed.answerOverdue(l.now)
			return len(closed.requests) == 0
		}
		for _, request := range closed.requests {
			request.answerRequest(!request.isPrepare, routing.ErrSettled)
		}
		return true
	})
}

// answerOverdue refuses the requests whose time is over while the barrier is still there, and finds the next deadline.
func (closed *lockBehindBarrier) answerOverdue(now time.Duration) {
	if now < closed.firstDeadline {
		return
	}
	closed.firstDeadline = 0
	closed.requests = slices.DeleteFunc(closed.requests, func(request *blockedRequest) bool {
		if request.blockedUntil > now {
			closed.firstDeadline = consensus.EarlierTime(closed.firstDeadline, request.blockedUntil)
			return false
		}
		request.answerRequest(true, routing.ErrReserved)
		return true
	})
}

// nextDeadline returns when answerRequests must run again, or 0.
func (b *barrierWaits) nextDeadline() (at time.Duration) {
	for _, closed := range b.locks {
		at = consensus.EarlierTime(at, closed.firstDeadline)
	}
	return at
}
