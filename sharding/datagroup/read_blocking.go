package datagroup

import (
	"container/list"
	"maps"
	"slices"
	"strings"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A blocking query is answered when a lock, or the events of a namespace, have changed.
// It waits at the group's leader, in a list for that lock or namespace, so that an entry
// costs only the queries that wait for its changes. The node that serves the client
// measures the wait, and abandons the query at its end.

const (
	// maxBlockingQueries limits the queries that wait at a leader. It refuses more as
	// overload.
	maxBlockingQueries = 100_000
	// maxWokenPerTurn limits the queries that one turn of the group's loop tries again,
	// so that thousands of queries for one lock do not delay other requests.
	maxWokenPerTurn = 512
)

// blockingQuery is a query that waits at a leader.
type blockingQuery struct {
	waitsFor lockName // a lock, or with the name "" the events of a namespace
	// tryAnswer returns the answer, or the zero reply while the query has to wait.
	tryAnswer func(now time.Duration) queryReply
	cleanUp   func() // releases the resources of tryAnswer
	promise   *routing.Promise

	waitList    *list.List // that contains the query
	listElement *list.Element
}

// blockingQueries are the queries that wait at one leader.
type blockingQueries struct {
	waitingCount  int
	waitingByLock map[lockName]*list.List // of *blockingQuery
	wokenLists    []*list.List            // lists of queries to try again
}

// answerOrBlock returns the answer of a query, or a promise of it if the query has to
// wait.
func (l *shardLeader) answerOrBlock(now time.Duration, q *blockingQuery) queryReply {
	answer := q.tryAnswer(now)
	if answer == (queryReply{}) && l.blockingQueries.waitingCount < maxBlockingQueries {
		l.blockingQueries.waitingCount++
		q.promise = &routing.Promise{OnAbandon: func() { l.blockingQueries.removeQuery(q); q.settle(queryReply{err: routing.ErrNoResponse}) }}
		l.blockingQueries.addQuery(q)
		return queryReply{pending: q.promise}
	}
	q.cleanUp()
	if answer == (queryReply{}) {
		return queryReply{err: consensus.ErrOverloaded}
	}
	return answer
}

func (b *blockingQueries) addQuery(q *blockingQuery) {
	same := b.waitingByLock[q.waitsFor]
	if same == nil {
		same = list.New()
		b.waitingByLock[q.waitsFor] = same
	}
	q.waitList, q.listElement = same, same.PushBack(q)
}

func (b *blockingQueries) removeQuery(q *blockingQuery) {
	b.waitingCount--
	q.waitList.Remove(q.listElement)
	if q.waitList.Len() == 0 && b.waitingByLock[q.waitsFor] == q.waitList {
		delete(b.waitingByLock, q.waitsFor)
	}
}

// wakeQueries lets answerWoken try the queries for a lock, or for the events of a
// namespace.
func (b *blockingQueries) wakeQueries(of lockName) {
	if same := b.waitingByLock[of]; same != nil {
		delete(b.waitingByLock, of)
		b.wokenLists = append(b.wokenLists, same)
	}
}

// wakeAllQueries wakes all queries, in an order that does not depend on the map's.
func (b *blockingQueries) wakeAllQueries() {
	for _, of := range slices.SortedFunc(maps.Keys(b.waitingByLock), func(a, b lockName) int {
		return strings.Compare(a.namespace+"/"+a.lock, b.namespace+"/"+b.lock)
	}) {
		b.wakeQueries(of)
	}
}

// wakeChanged wakes the queries that wait for a change which an entry has made.
func (l *shardLeader) wakeChanged(cmd *leasepb.Command, o *lease.Outcome) {
	if l.blockingQueries.waitingCount == 0 {
		return
	}
	for namespace, lock := range o.ChangedLocks {
		l.blockingQueries.wakeQueries(lockName{namespace, lock})
		l.blockingQueries.wakeQueries(lockName{namespace, ""})
	}
	if cmd.GetPurge() != nil || cmd.GetThaw() != nil {
		l.blockingQueries.wakeAllQueries() // queries for the frozen range wait for the end of the move
	}
}

// answerWoken tries woken queries again.
func (l *shardLeader) answerWoken() {
	b := &l.blockingQueries
	for looked := 0; len(b.wokenLists) > 0 && looked < maxWokenPerTurn; {
		next := b.wokenLists[0].Front()
		if next == nil {
			b.wokenLists = b.wokenLists[1:]
			continue
		}
		looked++
		q := next.Value.(*blockingQuery)
		q.waitList.Remove(next)
		if answer := q.tryAnswer(l.now); answer == (queryReply{}) {
			b.addQuery(q)
		} else {
			b.waitingCount--
			q.settle(answer)
		}
	}
}

// settle answers a query that is no longer in a list.
func (q *blockingQuery) settle(answer queryReply) {
	q.promise.OnAbandon = nil
	q.cleanUp()
	answer.settle(q.promise)
}

// failBlockingQueries answers all queries with an error when the leadership has ended.
func (l *shardLeader) failBlockingQueries() {
	l.blockingQueries.wakeAllQueries()
	for _, same := range l.blockingQueries.wokenLists {
		for e := same.Front(); e != nil; e = e.Next() {
			e.Value.(*blockingQuery).settle(queryReply{err: l.errNotDone()})
		}
	}
}

// awaitLock answers a read of a lock when the lock's index is greater than q.After.
func (s *Shard) awaitLock(now time.Duration, q *shardpb.LockQuery) queryReply {
	hash := lease.HashNamespace(q.Namespace)
	return s.leader.answerOrBlock(now, &blockingQuery{waitsFor: lockName{q.Namespace, q.Lock}, cleanUp: func() {}, tryAnswer: func(now time.Duration) queryReply {
		if s.State.IsHashFrozen(hash) || s.State.OwnsHash(hash) && s.State.LockIndex(q.Namespace, q.Lock) <= q.After {
			return queryReply{} // a frozen lock cannot change
		}
		return s.readLock(now, q)
	}})
}

// readEvents returns events of a namespace after an index. If there are many, it returns
// only the first of them.
func (s *Shard) readEvents(now time.Duration, q *shardpb.EventsQuery) queryReply {
	sub := s.EventFeed.Subscribe(q.Namespace, q.After)
	sub.readBytes = feedBlockBytes // each read costs a round trip
	return s.leader.answerOrBlock(now, &blockingQuery{waitsFor: lockName{q.Namespace, ""}, cleanUp: sub.Close, tryAnswer: func(time.Duration) queryReply {
		switch {
		case s.State.IsHashFrozen(sub.namespaceHash) && q.Wait:
			return queryReply{}
		case !s.State.OwnsHash(sub.namespaceHash):
			return queryReply{err: lease.ErrWrongGroup}
		}
		events, lost := sub.NextEvents()
		if events == nil && !lost && q.Wait {
			return queryReply{}
		}
		return queryReply{message: &shardpb.Events{Events: events, Lost: lost, Last: sub.SeenIndex()}}
	}})
}
