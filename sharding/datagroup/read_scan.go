package datagroup

import (
	"slices"
	"sync/atomic"
	"time"

	"lockd/consensus"
	"lockd/internal/overload"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A list of locks, leases or jobs may have to visit a great many records. On the group's goroutine, that would delay
// heartbeats and keepalives until the leader is replaced or holders lose their locks (R35). So a list is read in the
// background, from a copy of the state. The leader then adds the remaining times, which only it knows, and starts again
// if a multi-lock of another group had reserved a listed lock and has ended meanwhile (R4).

// maxOpenScans bounds the scans of a group that run or wait, each with its copy of the state. A node sends only a few
// at a time.
const maxOpenScans = 128

// scan is a query that visits many records. It reads a copy of the state on another goroutine, so that it delays no
// heartbeat or keepalive (R35). It takes effect when the copy is made; only the remaining times are added later.
type scan struct {
	leader    *shardLeader
	namespace string // which the group must own; "" for a scan of all its ranges
	read      pageReader
	startedAt time.Duration
}

// pageReader returns a page, and the intents on its locks. It must use nothing of the shard but its argument.
type pageReader func(*lease.State) (*shardpb.Page, []lease.Intent)

func (s *Shard) startScan(now time.Duration, namespace string, read pageReader) queryReply {
	sc := &scan{leader: s.leader, namespace: namespace, read: read, startedAt: now}
	return sc.run(now)
}

func (sc *scan) run(now time.Duration) queryReply {
	s := sc.leader.shard
	switch {
	case sc.namespace != "" && !s.ownsNamespace(sc.namespace):
		return queryReply{err: lease.ErrWrongGroup}
	case now-sc.startedAt > routing.ResponseTimeout:
		return queryReply{err: routing.ErrReserved}
	case s.openScans >= maxOpenScans:
		s.noteShed(overload.List, 1)
		return queryReply{err: consensus.ErrOverloaded}
	case s.config.Host == nil:
		page, met := sc.readPage(s.State)
		return sc.finish(now, page, met)
	}
	return sc.runInBackground()
}

// runInBackground copies the state, has another goroutine read the page from the copy, and finishes the scan on the
// group's goroutine. It returns the promise of the page.
func (sc *scan) runInBackground() queryReply {
	s := sc.leader.shard
	group := s.requests.LocalReplica(s.id)
	if group == nil { // it is being stopped
		return queryReply{err: sc.leader.errNotDone()}
	}
	promise := sc.leader.newPromise(sc.leader.errNotDone())
	var isAbandoned atomic.Bool // saves the work if the caller leaves while the scan waits for a processor
	promise.OnAbandon = func() {
		isAbandoned.Store(true)
		promise.Settle(nil, sc.leader.errNotDone())
	}
	state := s.State.CopyForScan()
	s.openScans++
	s.config.Host.RunScan(func() {
		var page *shardpb.Page
		var met []lease.Intent
		if !isAbandoned.Load() {
			page, met = sc.readPage(state)
		}
		group.PostTask(func(now time.Duration) {
			s.openScans--
			if !promise.IsSettled { // as it is if the caller has left, or the leadership has ended
				sc.finish(now, page, met).settle(promise)
			}
		})
	})
	return queryReply{pending: promise}
}

// readPage returns the page, and those of its intents whose outcome only another group knows.
func (sc *scan) readPage(state *lease.State) (*shardpb.Page, []lease.Intent) {
	page, met := sc.read(state)
	if sc.namespace == "" {
		page.Ranges = rangeMessages(state.ActiveRanges())
	}
	return page, slices.DeleteFunc(met, func(x lease.Intent) bool { return state.OwnsHash(x.Transaction.HomeHash) })
}

// finish responds with a page if the transactions that it met are still pending (R4). One that has ended may have
// been committed before the copy was made, so the scan then runs again.
func (sc *scan) finish(now time.Duration, page *shardpb.Page, met []lease.Intent) queryReply {
	l := sc.leader
	isOutdated := slices.ContainsFunc(met, func(x lease.Intent) bool {
		return !slices.Contains(l.shard.State.Reservation(x.Namespace, x.Lock), x)
	})
	return l.participant.readResolved(now, func(now time.Duration) (queryReply, []lease.Intent) {
		if isOutdated {
			return sc.run(now), nil
		}
		isOutdated = true // the next call means that a transaction has ended
		l.fillPageTimes(now, page)
		return queryReply{message: page}, met
	})
}

func (l *shardLeader) fillPageTimes(now time.Duration, page *shardpb.Page) {
	for _, v := range page.Locks {
		l.fillLockTimes(now, v)
		l.fillEndedTimes(v)
	}
	for _, v := range page.Jobs {
		l.fillLockTimes(now, v.Lock)
		l.fillEndedTimes(v.Lock)
	}
	for _, v := range page.Leases {
		v.ExpiresInMs, v.HeardMs = l.leaseTimes(now, v.Lease)
		if v.ExpiresInMs == unknownExpiry && l.hasLeaseEnded(v.Lease) {
			v.ExpiresInMs = 0
		}
	}
}

// fillEndedTimes gives the least time to the holders and the lock-delay that have ended during a scan.
func (l *shardLeader) fillEndedTimes(v *leasepb.LockView) {
	for _, h := range v.Holders {
		if h.ExpiresInMs == unknownExpiry && l.hasLeaseEnded(h.Lease) {
			h.ExpiresInMs = 0
		}
	}
	if v.InLockDelay && v.LockDelayLeftMs < 0 && l.shard.ownsNamespace(v.Namespace) {
		v.LockDelayLeftMs = 1
	}
}

func (l *shardLeader) hasLeaseEnded(raw []byte) bool {
	id := lease.IDFromBytes(raw)
	_, isAlive := l.shard.State.Lease(id)
	return !isAlive && l.shard.State.OwnsHash(id.HomeHash())
}
