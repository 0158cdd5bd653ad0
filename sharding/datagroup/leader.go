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

// shardLeader is the part of a shard that exists only while its replica leads: the timers, the calls that wait, and
// the commands to propose.
//
// It has three inputs. handleApplied follows each applied entry: it starts and stops timers, and responds to the calls
// that the entry has decided. collectProposals turns the timers that are due into commands. Queries, above all
// keepalives, are served from State and the timers.
//
// None of this is replicated. Clocks of different nodes cannot be compared, so every term gets a new shardLeader,
// which derives its timers from State (R-time). When the term is over, failAllRequests sends the callers to the next
// leader.
//
// It has no clock of its own, and belongs to the goroutine of its group.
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
	// proposals are those of the current call of collectProposals.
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
		timers:          newTimers(now, s.State.RequestTimers),
		recordClock:     newRecordClock(now, s.State),
		coordinator:     newCoordinator(),
		participant:     newParticipant(),
		blockingQueries: blockingQueries{waitingByLock: make(map[lockName]*list.List)},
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

// failAllRequests fails all pending requests, because the leadership has ended. A request is reported as not done only
// if its command has never been proposed. Otherwise the next leader may still apply it.
func (l *shardLeader) failAllRequests() {
	if l.groupBackup.stopChunks != nil {
		l.groupBackup.stopChunks()
	}
	l.waiting.failAll(routing.ErrLeaderChanged)
	l.transactionWindow.failWaiting()
	for _, attempt := range l.coordinator.sortedAttempts() {
		for _, p := range attempt.participants {
			p.openPrepare.recall()
		}
		if attempt.early != nil && !attempt.early.isProposed {
			attempt.early.done(nil, l.errNotDone())
		}
	}
	for _, p := range l.proposals { // never collected
		p.Done(nil, l.errNotDone())
	}
	for _, promise := range l.openPromises {
		promise.Settle(nil, promise.ErrLeadershipLost)
	}
	l.failBlockingQueries()
}

// handleApplied updates the timers and transactions after an entry, responds to the requests that waited for it, and
// adds to the result the times that only the leader knows. proposed is the time at which this leader appended the
// entry. It returns the response to the entry's own command: see responseTo.
func (l *shardLeader) handleApplied(now, proposed time.Duration, cmd *leasepb.Command, o *lease.Outcome) any {
	// Timers first: a result contains the time until its lease expires.
	for i := range o.Timers {
		l.timers.applyChange(now, o.Timers[i])
	}
	if o.ActiveRangesChanged {
		l.checkpoints.distrustMovedTimers(o.Timers, cmd.GetThaw() != nil)
	}
	l.blockingLocks = nil
	for _, id := range o.DecidedTransactions {
		if attempt := l.coordinator.transactionAttempts[id]; attempt != nil {
			l.blockingLocks = attempt.blockingLocks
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
	return l.responseTo(now, cmd, o)
}

// responseTo returns the response to a command that has just been applied. That is its *leasepb.Result if the result
// is final, a *pendingAcquire if it waits in a queue, and a *routing.Promise if it waits for something else.
func (l *shardLeader) responseTo(now time.Duration, cmd *leasepb.Command, o *lease.Outcome) any {
	switch o.Result.Code {
	case leasepb.Code_RELEASE_PENDING:
		return l.blockOnTermination(now, o.Result)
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

// blockOnTermination delays the response to the end of a lease until other groups have released its locks too.
// Otherwise its client could find a lock still held that it has just released.
func (l *shardLeader) blockOnTermination(now time.Duration, r *leasepb.Result) *routing.Promise {
	promise := l.newPromise(routing.ErrLeaderChanged) // the lease has ended; the next leader completes the termination
	id := lease.IDFromBytes(r.Lease)
	request := &blockedRequest{blockedUntil: now + 2*routing.ResponseTimeout, promise: promise}
	l.coordinator.blockedOnTermination[id] = append(l.coordinator.blockedOnTermination[id], request)
	l.participant.scheduleResolving(request.blockedUntil)
	return promise
}

// blockOnIntent delays the response to a command that met an intent or a barrier until that is gone, if the sender
// wants to wait. An intent is no holder: its transaction may abort, so "the lock is held" could be untrue (R4).
func (l *shardLeader) blockOnIntent(now time.Duration, cmd *leasepb.Command, r *leasepb.Result) any {
	if !routing.WaitsForTransaction(cmd) {
		return r
	}
	request := &blockedRequest{blockedUntil: now + routing.LeaderTimeout}
	acquire := cmd.GetAcquire()
	if p := cmd.GetPrepare(); p != nil && p.Acquire.WaitMs == 0 {
		acquire = p.Acquire
		request.isPrepare, request.blockedUntil = true, now+maxVoteDelay
	}
	if acquire != nil {
		request.reservedResult = &leasepb.Result{
			Code: leasepb.Code_RESERVED, Detail: r.Detail, BlockingLocks: l.reservedLocks(now, acquire),
		}
	}
	if isBarrier := r.Transaction == nil; isBarrier {
		return l.participant.barrierWaits.blockRequest(l, r.BlockingLocks[0], request)
	}
	abort := cmd.GetForceRelease() != nil || cmd.GetRelease() != nil
	return l.participant.blockRequest(
		now, lease.TransactionIDOf(r.Transaction), lease.IDFromBytes(r.Lease), request, abort)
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

// renewLeases serves a keepalive. A quorum confirmed the leadership after the keepalive
// arrived, so no other leader has ended a lease that is alive in this state (R5).
func (l *shardLeader) renewLeases(now, received time.Duration, k *shardpb.KeepaliveQuery) *shardpb.Renewals {
	renewals := &shardpb.Renewals{}
	for id := range slices.Chunk(k.Leases, len(lease.ID{})) {
		r := l.renewLease(now, received, lease.ID(id))
		if r.Outcome == shardpb.Renewed_RENEWED && len(k.Locks) > 0 {
			// A renewal never waits for an intent. That lock is left to a HeldLocksQuery.
			r.Holdings, _ = l.shard.findHoldings(lease.ID(id), k.Locks, shardpb.Holding_HOLDING_UNKNOWN)
		}
		renewals.Renewals = append(renewals.Renewals, r)
	}
	return renewals
}

// renewLease restarts the timer of a lease. It refuses if the leader has proposed the lease's Expire: that entry may
// still commit, and would take the locks from a holder that was just promised more time (R6).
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
	if timer := l.timers.leaseTimers.find(id); timer != nil && l.checkpoints.renewCheckpoint(timer) {
		return &shardpb.Renewal{Outcome: shardpb.Renewed_RENEWED_EXPIRING}
	}
	timer := l.timers.leaseTimers.renewTimer(received, id)
	switch {
	case timer == nil:
		return l.renewWithoutTimer(id)
	case timer.heapIndex == firingIndex: // R6
		return &shardpb.Renewal{Outcome: shardpb.Renewed_RENEWED_EXPIRING}
	}
	renewal := &shardpb.Renewal{TtlMs: timer.fullDuration.Milliseconds(), ExpiresInMs: l.validityMillis(now, timer)}
	if l.shard.State.HasLostLocks() {
		lost, count := l.shard.State.LostLocks(id)
		renewal.Lost, renewal.LostCount = lost, int64(count)
	}
	return renewal
}

// isFenced reports whether a restore has made a lease unrenewable (R26). Such a lease always has a timer.
func (l *shardLeader) isFenced(id lease.ID) bool {
	timer := l.timers.leaseTimers.find(id)
	return timer != nil && timer.isFenced
}

// changeTTL renews a lease and gives it another TTL. The reply is the lease.
//
// The holder relies on earlier responses, so none of them may become untrue. The timer is therefore never shortened.
// If it has more time left than the new TTL, the entry records that time, so that the next leader honors it too.
func (l *shardLeader) changeTTL(now, received time.Duration, q *shardpb.ChangeTTL) queryReply {
	id, ttl := lease.IDFromBytes(q.Lease), time.Duration(q.TtlMs)*time.Millisecond
	if l.isFenced(id) {
		return queryReply{err: lease.ErrLeaseNotFound}
	}
	v, found := l.shard.State.Lease(id)
	if found && lease.IsLongTTL(v.TtlMs) != lease.IsLongTTL(q.TtlMs) {
		return queryReply{err: errTTLChangesKind}
	}
	timer := l.timers.leaseTimers.find(id)
	if timer != nil && (timer.isTTLChanging || l.checkpoints.renewCheckpoint(timer)) {
		// One change at a time: each must know what the response to the previous one has promised.
		return queryReply{err: routing.ErrExpiring}
	}
	if timer != nil {
		timer.fullDuration = min(timer.fullDuration, ttl) // for keepalives until the entry is applied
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
	promise := l.newPromise(routing.ErrLeaderChanged)
	respond := func(err error) {
		switch timer := l.timers.leaseTimers.find(id); {
		case err != nil:
			promise.Settle(nil, err)
		case timer != nil && timer.heapIndex == firingIndex:
			promise.Settle(nil, routing.ErrExpiring) // the Expire was proposed behind this entry
		default:
			l.shard.readLease(l.now, &shardpb.LeaseQuery{Lease: q.Lease}).settle(promise)
		}
	}
	if timer == nil { // a one-shot lease that waits: nothing is promised
		l.proposeChangeLease(id, ttl, 0, respond)
		return queryReply{pending: promise}
	}
	l.proposeTTL(timer, ttl, l.timers.leaseTimers.remainingTime(now, timer), respond)
	return queryReply{pending: promise}
}

// proposeTTL proposes another TTL for a lease with a timer. promised is how long the lease must
// still live because of earlier responses.
func (l *shardLeader) proposeTTL(timer *leaderTimer[lease.ID], ttl, promised time.Duration, done func(error)) {
	if promised <= ttl {
		promised = 0
	}
	timer.isTTLChanging = true
	l.proposeChangeLease(timer.id, ttl, promised, func(err error) {
		if v, found := l.shard.State.Lease(timer.id); err != nil && found { // the timer returns to the TTL in the log
			timer.isTTLChanging, timer.fullDuration = false, time.Duration(v.TtlMs)*time.Millisecond
			if timers := &l.timers.leaseTimers; timers.timersByID[timer.id] == timer {
				timers.checkEarlier(timer, timers.nextCheck(timer)) // a checkpoint that came due meanwhile was skipped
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
