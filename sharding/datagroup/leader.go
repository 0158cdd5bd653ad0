package datagroup

import (
	"container/list"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// shardLeader is the part of a shard that exists only while its replica leads: the timers,
// the queued requests and the commands to propose. A new one is made in every term
// (R-time). It decides on events alone; the time is an argument. It belongs to the
// goroutine of its group.
type shardLeader struct {
	shard         *Shard
	term          uint64
	now           time.Duration // of the latest event
	timers        *leaderTimers
	inherited     inheritedTimers
	recordClock   recordClock
	waiting       waitingRequests
	claimRangesAt time.Duration // when ClaimInitialRanges may be proposed again
	proceedAt     time.Duration // when ContinueUnfinished may be proposed again after a refusal
	discardAt     time.Duration // when a Discard may be proposed again
	openEntries   openEntries
	// proposals are those of the present call of collectProposals.
	proposals []consensus.Proposal

	transactionWindow transactionWindow
	coordinator       coordinator
	participant       participant
	trimmer           trimmer
	checkpoints       leaderCheckpoints
	blockingLocks     []*leasepb.LockView // locks that blocked the transaction which this entry ends
	delayedTasks      taskHeap
	taskCount         uint64        // of all tasks that were scheduled
	exportedRange     exportedRange // the last one that was encoded
	groupBackup       groupBackup
	openPromises      []*routing.Promise // and settled ones, until newPromise removes them
	blockingQueries   blockingQueries
	lockChanges       lockChanges
}

func newShardLeader(s *Shard, now time.Duration, term uint64) *shardLeader {
	l := &shardLeader{
		shard: s, term: term, now: now,
		timers:      newTimers(now, s.State.RequestTimers),
		recordClock: newRecordClock(now, s.State),
		coordinator: newCoordinator(), participant: newParticipant(), blockingQueries: blockingQueries{waitingByLock: make(map[lockName]*list.List)},
	}
	l.lockChanges.all = s.requests.Now()
	l.coordinator.leader, l.participant.leader, l.checkpoints.leader = l, l, l
	l.waiting = newWaitingRequests(l)
	l.trimmer.leader = l
	l.transactionWindow = newTransactionWindow(l)
	l.inherited.start(l)
	l.waiting.adoptWaitingAttempts(now)
	return l
}

// failAllRequests answers all pending requests with an error, because the leadership has ended.
func (l *shardLeader) failAllRequests() {
	if l.groupBackup.stopChunks != nil {
		l.groupBackup.stopChunks()
	}
	l.waiting.failAll(routing.ErrLeaderChanged)
	l.transactionWindow.failWaiting()
	for _, d := range l.coordinator.sortedAttempts() {
		for _, p := range d.participants {
			p.openPrepare.recall()
		}
		if d.early != nil && !d.early.isProposed {
			d.early.done(nil, l.errNotDone())
		}
	}
	for _, p := range l.proposals { // never collected
		p.Done(nil, l.errNotDone())
	}
	for _, d := range l.openPromises {
		d.Settle(nil, d.ErrLeadershipLost)
	}
	l.failBlockingQueries()
}

// handleApplied updates the timers and transactions after an entry, answers the requests
// that waited for it, and adds to the result the times that only the leader knows. proposed
// is the time at which this leader appended the entry. The answer is a *leasepb.Result, a
// *pendingAcquire or an *Promise.
func (l *shardLeader) handleApplied(now, proposed time.Duration, cmd *leasepb.Command, o *lease.Outcome) any {
	// Timers first: a result contains the time until its lease expires.
	for i := range o.Timers {
		l.timers.applyChange(now, o.Timers[i])
	}
	if o.ActiveRangesChanged {
		l.checkpoints.distrustMovedTimers(o.Timers, cmd.GetThaw() != nil)
	}
	l.blockingLocks = nil
	for _, n := range o.DecidedTransactions {
		if d := l.coordinator.transactionAttempts[n]; d != nil {
			l.blockingLocks = d.blockingLocks
		}
	}
	l.waiting.takeOwnResult(o)
	l.waiting.noteGrantedSend(now, cmd, o.Result)
	l.waiting.answerRequests(now, proposed, o)
	l.completeResult(now, o.Result)
	l.completeOutcomes(now, o.Result.Outcomes)
	l.now = now
	l.coordinator.followTransactions(cmd, o)
	l.participant.trackIntents(now, cmd, o)
	if o.ActiveRangesChanged {
		l.followMove(now, cmd)
	}
	l.wakeChanged(cmd, o)
	l.lockChanges.noteEntry(l.shard.requests.Now(), cmd, o) // now can be older than the commit
	l.noteUnusedNamespaces(o.EmptyRemoteLeases)
	switch o.Result.Code {
	case leasepb.Code_RELEASE_PENDING:
		d := l.newPromise(routing.ErrLeaderChanged) // the lease has ended; the next leader completes the termination
		id := lease.IDFromBytes(o.Result.Lease)
		l.coordinator.blockedOnTermination[id] = append(l.coordinator.blockedOnTermination[id], &blockedRequest{blockedUntil: now + 2*routing.AnswerTimeout, promise: d})
		l.participant.scheduleResolving(now + 2*routing.AnswerTimeout)
		return d
	case leasepb.Code_RESERVED:
		return l.blockOnIntent(now, cmd, o.Result)
	case leasepb.Code_WITHDRAWN:
		return l.finishWithdrawal(o.Result)
	}
	if o.Result.More {
		return l.continueCommand(cmd, o.Result)
	}
	if op := cmd.GetCancel(); op != nil && len(o.Result.Grants) > 0 {
		return l.waiting.cancelRemoteGrants(op, o.Result)
	}
	if o.Result.Code != leasepb.Code_QUEUED {
		return o.Result
	}
	return l.waiting.enqueueRequest(now, cmd, o)
}

// blockOnIntent delays a command that met an intent or a barrier until that is gone, if the
// command's sender wants to wait for that.
func (l *shardLeader) blockOnIntent(now time.Duration, cmd *leasepb.Command, r *leasepb.Result) any {
	if !routing.WaitsForTransaction(cmd) {
		return r
	}
	h := &blockedRequest{blockedUntil: now + routing.LeaderTimeout}
	asks := cmd.GetAcquire()
	if p := cmd.GetPrepare(); p != nil && p.Acquire.WaitMs == 0 {
		asks, h.isPrepare, h.blockedUntil = p.Acquire, true, now+maxVoteDelay
	}
	if asks != nil {
		h.reservedResult = &leasepb.Result{Code: leasepb.Code_RESERVED, Detail: r.Detail, BlockingLocks: l.reservedLocks(now, asks)}
	}
	if r.Transaction == nil {
		return l.participant.barrierWaits.blockRequest(l, r.BlockingLocks[0], h)
	}
	return l.participant.blockRequest(now, lease.TransactionIDOf(r.Transaction), lease.IDFromBytes(r.Lease), h, cmd.GetForceRelease() != nil || cmd.GetRelease() != nil)
}

// reservedLocks returns the locks of an acquire that are reserved in this group by transactions.
func (l *shardLeader) reservedLocks(now time.Duration, a *leasepb.Acquire) (reserved []*leasepb.LockView) {
	for _, r := range a.Locks {
		if v := l.shard.State.Lock(r.Namespace, r.Lock); v.Reserved {
			v.Queue = nil // the view has its length
			l.fillLockTimes(now, v)
			reserved = append(reserved, v)
		}
	}
	return reserved
}

// renewLeases answers a keepalive. A quorum confirmed the leadership after the keepalive
// arrived, so no other leader has ended a lease that is alive in this state (R5).
func (l *shardLeader) renewLeases(now, received time.Duration, k *shardpb.KeepaliveQuery) *shardpb.Renewals {
	answer := &shardpb.Renewals{}
	for id := range slices.Chunk(k.Leases, len(lease.ID{})) {
		r := l.renewLease(now, received, lease.ID(id))
		if r.Outcome == shardpb.Renewed_RENEWED && len(k.Locks) > 0 {
			// A renewal never waits for an intent. That lock is left to a HeldLocksQuery.
			r.Holdings, _ = l.shard.findHoldings(lease.ID(id), k.Locks, shardpb.Holding_HOLDING_UNKNOWN)
		}
		answer.Renewals = append(answer.Renewals, r)
	}
	return answer
}

func (l *shardLeader) renewLease(now, received time.Duration, id lease.ID) *shardpb.Renewal {
	if l.isClosed() && lease.InRanges(l.shard.initialRanges, id.HomeHash()) {
		return &shardpb.Renewal{Outcome: shardpb.Renewed_RENEWED_NOT_FOUND} // it was in a group that is lost
	}
	if !l.shard.State.OwnsHash(id.HomeHash()) {
		return &shardpb.Renewal{Outcome: shardpb.Renewed_RENEWED_WRONG_GROUP}
	}
	if l.isFenced(id) {
		return &shardpb.Renewal{Outcome: shardpb.Renewed_RENEWED_NOT_FOUND}
	}
	if tm := l.timers.leaseTimers.find(id); tm != nil && l.checkpoints.renewCheckpoint(tm) {
		return &shardpb.Renewal{Outcome: shardpb.Renewed_RENEWED_EXPIRING}
	}
	tm := l.timers.leaseTimers.renewTimer(received, id)
	switch {
	case tm == nil:
		return l.renewWithoutTimer(id)
	case tm.heapIndex == firingIndex: // R6
		return &shardpb.Renewal{Outcome: shardpb.Renewed_RENEWED_EXPIRING}
	}
	o := &shardpb.Renewal{TtlMs: tm.fullDuration.Milliseconds(), ExpiresInMs: l.validityMillis(now, tm)}
	if l.shard.State.HasLostLocks() {
		lost, count := l.shard.State.LostLocks(id)
		o.Lost, o.LostCount = lost, int64(count)
	}
	return o
}

// isFenced reports whether a restore has made a lease unrenewable (R26). Such a lease always has a timer.
func (l *shardLeader) isFenced(id lease.ID) bool {
	tm := l.timers.leaseTimers.find(id)
	return tm != nil && tm.isFenced
}

// changeTTL renews a lease and gives it another TTL. No answer that its holder got before
// becomes wrong: the timer is never shortened, and the log has for how long the lease must
// still live if that is longer than the new TTL. The answer is the lease.
func (l *shardLeader) changeTTL(now, received time.Duration, q *shardpb.ChangeTTL) queryReply {
	id, ttl := lease.IDFromBytes(q.Lease), time.Duration(q.TtlMs)*time.Millisecond
	if l.isFenced(id) {
		return queryReply{err: lease.ErrLeaseNotFound}
	}
	v, found := l.shard.State.Lease(id)
	if found && lease.IsLongTTL(v.TtlMs) != lease.IsLongTTL(q.TtlMs) {
		return queryReply{err: errTTLChangesKind}
	}
	tm := l.timers.leaseTimers.find(id)
	if tm != nil && (tm.isTTLChanging || l.checkpoints.renewCheckpoint(tm)) {
		return queryReply{err: routing.ErrExpiring} // the next change must know what the answer to this one promises
	}
	if tm != nil {
		tm.fullDuration = min(tm.fullDuration, ttl) // for keepalives until the entry is applied
	}
	switch l.renewLease(now, received, id).Outcome {
	case shardpb.Renewed_RENEWED_WRONG_GROUP:
		return queryReply{err: lease.ErrWrongGroup}
	case shardpb.Renewed_RENEWED_EXPIRING:
		return queryReply{err: routing.ErrExpiring}
	}
	if !found || v.TtlMs == q.TtlMs {
		return l.shard.readLease(now, &shardpb.LeaseQuery{Lease: q.Lease})
	}
	d := l.newPromise(routing.ErrLeaderChanged)
	answer := func(err error) {
		switch tm := l.timers.leaseTimers.find(id); {
		case err != nil:
			d.Settle(nil, err)
		case tm != nil && tm.heapIndex == firingIndex:
			d.Settle(nil, routing.ErrExpiring) // the Expire was proposed behind this entry
		default:
			l.shard.readLease(l.now, &shardpb.LeaseQuery{Lease: q.Lease}).settle(d)
		}
	}
	if tm == nil { // a one-shot lease that waits: nothing is promised
		l.proposeChangeLease(id, ttl, 0, answer)
		return queryReply{pending: d}
	}
	l.proposeTTL(tm, ttl, l.timers.leaseTimers.remainingTime(now, tm), answer)
	return queryReply{pending: d}
}

// proposeTTL proposes another TTL for a lease with a timer. promised is how long the lease must
// still live because of earlier answers.
func (l *shardLeader) proposeTTL(tm *leaderTimer[lease.ID], ttl, promised time.Duration, done func(error)) {
	if promised <= ttl {
		promised = 0
	}
	tm.isTTLChanging = true
	l.proposeChangeLease(tm.id, ttl, promised, func(err error) {
		if v, found := l.shard.State.Lease(tm.id); err != nil && found {
			tm.isTTLChanging, tm.fullDuration = false, time.Duration(v.TtlMs)*time.Millisecond
			if timers := &l.timers.leaseTimers; timers.timersByID[tm.id] == tm {
				timers.checkEarlier(tm, timers.nextCheck(tm)) // a checkpoint that came due meanwhile was skipped
			}
		}
		done(err)
	})
}

func (l *shardLeader) proposeChangeLease(id lease.ID, ttl, promised time.Duration, done func(error)) {
	l.openEntries.ttlChanges++
	l.proposeCommand(&leasepb.Command{Op: &leasepb.Command_ChangeLease{ChangeLease: &leasepb.ChangeLease{
		Lease: id[:], TtlMs: ttl.Milliseconds(), PromisedMs: promised.Milliseconds(),
	}}}, func(err error) {
		l.openEntries.ttlChanges--
		done(err)
	})
}

// renewWithoutTimer handles a lease without a timer. Either the lease does not exist, or it
// is a one-shot lease that still waits for its first grant.
func (l *shardLeader) renewWithoutTimer(id lease.ID) *shardpb.Renewal {
	v, ok := l.shard.State.Lease(id)
	if !ok {
		return &shardpb.Renewal{Outcome: shardpb.Renewed_RENEWED_NOT_FOUND}
	}
	return &shardpb.Renewal{TtlMs: v.TtlMs, ExpiresInMs: lease.MaxValidityMillis(v.TtlMs)}
}
