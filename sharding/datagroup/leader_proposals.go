package datagroup

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// No client sends a request when a lease expires, a wait runs out or a lock-delay ends, and replicas read no clock when
// they apply the log. So the leader proposes these entries itself (R-time), as well as those that continue work which
// was too large for one entry. This file collects the commands that are due, and computes when the leader must wake up
// for the next ones.

// Limits for the commands that a leader proposes itself. Entries are small and few of them
// are open at a time, so that the commands of clients are applied between them even if very
// many leases expire at once.
const (
	expireBatch         = 128 // leases per entry
	maxExpires          = 4   // open entries
	maxCancels          = 512
	lockDelayBatch      = 256
	maxLockDelayEntries = 2

	// wakeGranularity is the maximum delay of a timer. Timers that expire within it are
	// handled together.
	wakeGranularity = 5 * time.Millisecond
	// noEffectRetryPause is the pause before a leader proposes a command again that was
	// applied without any effect.
	noEffectRetryPause = time.Second
)

// openEntries counts the entries that a leader has proposed and not yet applied.
type openEntries struct {
	expires, cancels, lockDelayEnds   int
	checkpoints, promises, ttlChanges int
	proceeds                          int // at most one, so that commands of clients are applied in between
}

// collectProposals returns the commands to propose now, and the time at which it should be
// called again at the latest. All of the leader's own commands carry its term (R-time).
// resumed is the time at which the process last continued after it had been paused.
func (l *shardLeader) collectProposals(now, resumed time.Duration) (proposals []consensus.Proposal, wake time.Duration) {
	l.now = now
	l.timers.setResumedAt(resumed)
	l.inherited.buildPage()
	l.claimInitialRanges()
	l.continueUnfinished()
	l.discardStagedRanges()
	l.waiting.grace.cancelOverdue(resumed)
	l.expireLeases()
	l.cancelOverdueWaits()
	l.endLockDelays()
	agingAt := l.ageRecords(resumed)
	l.checkpoints.proposeCheckpoints()
	l.checkpointPromises()
	l.participant.resolveDueIntents()
	l.participant.barrierWaits.answerRequests(l)
	l.answerWoken()
	l.runDueTasks()
	l.transactionWindow.admitAcquires()
	l.coordinator.proposeAcks()
	l.trimmer.sendNextPage()
	proposals, l.proposals = l.proposals, nil
	return proposals, consensus.EarlierTime(agingAt, l.nextWakeup())
}

// proposeCommand proposes a command of the leader itself. done is called when it was applied,
// or has failed, unless the leadership ends before that.
func (l *shardLeader) proposeCommand(cmd *leasepb.Command, done func(err error)) {
	l.proposeForResult(cmd, func(_ any, err error) {
		if l.shard.leader == l {
			done(err)
		}
	})
}

// proposeForResult is proposeCommand for a caller that needs the result of Apply. done is called even after the
// leadership has ended.
func (l *shardLeader) proposeForResult(cmd *leasepb.Command, done func(result any, err error)) {
	cmd.Format = max(cmd.Format, formats.Oldest)
	cmd.Term, cmd.AtUnixMs = l.term, l.shard.requests.WallClock().UnixMilli()
	data := shardpb.MustMarshal(cmd)
	if len(data) > lease.MaxCommandBytes {
		done(nil, routing.ErrTooLarge) // no replica could decode it
		return
	}
	l.proposals = append(l.proposals, consensus.Proposal{Data: data, RequiredTerm: l.term, Done: done})
}

// claimInitialRanges proposes a ClaimInitialRanges command. The first one gives a new group the ranges
// that the cluster assigned to it. Later ones raise the group's format to that of the
// cluster: from that entry on, all replicas apply commands by the new format.
func (l *shardLeader) claimInitialRanges() {
	var format uint64 // that all nodes support
	if t := l.shard.requests.Topology(); t != nil && t.Group(l.shard.id) != nil {
		format = max(t.ClusterFormat, formats.Oldest)
	}
	if !l.isUninitialized() && l.shard.State.Format() >= format || l.now < l.claimRangesAt {
		return
	}
	// This node publishes a topology when its replicas have started. One from before the group does
	// not tell whether the group is closed (R26).
	if format == 0 {
		l.claimRangesAt = l.now + wakeGranularity
		return
	}
	l.claimRangesAt = l.now + noEffectRetryPause
	if l.isClosed() {
		return
	}
	claim := &leasepb.ClaimInitialRanges{Ranges: l.shard.initialRanges, Counter: l.shard.FirstCounter}
	l.proposeCommand(&leasepb.Command{Format: format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: claim}}, func(err error) {
		if err != nil {
			l.claimRangesAt = l.now + proposalRetryPause
		}
	})
}

// discardStagedRanges deletes the copies of ranges whose move was cancelled. The system group has
// closed such a move. One that was committed is closed after its range was activated, and then the
// Discard has no effect (R1).
func (l *shardLeader) discardStagedRanges() {
	t := l.shard.requests.Topology()
	if t == nil || l.now < l.discardAt {
		return
	}
	for m := range l.shard.State.OpenMoves {
		if m.IsFrozen || m.Number > t.SystemLogIndex || slices.ContainsFunc(t.ActiveMoves, func(o *shardpb.Move) bool { return o.Number == m.Number }) {
			continue
		}
		closed := &leasepb.Move{Number: m.Number, Ranges: rangeMessages(m.Ranges)}
		l.discardAt = l.now + noEffectRetryPause
		l.proposeCommand(&leasepb.Command{Op: &leasepb.Command_Discard{Discard: &leasepb.Discard{Move: closed}}}, func(error) {})
	}
}

// isClosed tells whether the group replaces a lost one, and must not serve its ranges yet.
func (l *shardLeader) isClosed() bool {
	return l.isUninitialized() && l.shard.requests.Topology().IsClosed(l.shard.id)
}

func (l *shardLeader) isUninitialized() bool {
	return !l.shard.State.IsInitialized() && len(l.shard.initialRanges) > 0
}

// continueUnfinished proposes a ContinueUnfinished command while the state has work left that exceeded
// the budget of an entry.
func (l *shardLeader) continueUnfinished() {
	if !l.shard.State.HasUnfinishedWork() || l.openEntries.proceeds > 0 || l.now < l.proceedAt {
		return
	}
	l.openEntries.proceeds++
	l.proposeCommand(&leasepb.Command{Op: &leasepb.Command_ContinueUnfinished{ContinueUnfinished: &leasepb.ContinueUnfinished{}}}, func(err error) {
		l.openEntries.proceeds--
		if err != nil {
			l.proceedAt = l.now + proposalRetryPause
		}
	})
}

// continueCommand proposes a command again if its entry has done only a part of the work.
// The promise is settled when all parts are done. If the leadership ends before that, the
// sender sends the command to the next leader.
func (l *shardLeader) continueCommand(cmd *leasepb.Command, part *leasepb.Result) *routing.Promise {
	d := l.newPromise(routing.ErrLeaderChanged)
	rest := &routing.ReplicaCall{Respond: func(answer proto.Message, err error) {
		r, ok := answer.(*leasepb.Result)
		switch {
		case err != nil || !ok:
			d.Settle(nil, routing.ErrLeaderChanged)
		case r.Code == leasepb.Code_WRONG_GROUP: // the remaining locks belong to another group now
			d.Settle(nil, routing.ErrNamespaceMoving)
		case r.Code == leasepb.Code_NOT_HOLDER, r.Code == leasepb.Code_LEASE_NOT_FOUND: // the remaining locks are free already
			part.More, part.LastToken = false, 0
			d.Settle(part, nil)
		case r.Code != leasepb.Code_OK:
			d.Settle(nil, routing.ErrLeaderChanged)
		default:
			r.Released = slices.Concat(part.Released, r.Released)
			r.Cancelled = r.Cancelled || part.Cancelled
			d.Settle(r, nil)
		}
	}}
	again := lease.RemainingCommand(cmd, part)
	again.Term = l.term
	if len(part.UnnotedLosses) > 0 && part.LastToken == 0 {
		// Without a barrier, a forced release begins again for each new remote holder. The time limit of
		// the request bounds the rounds. The first round always ends with its entry, because its
		// holders are told already.
		d.OnAbandon = func() {
			if cmd.GetForceRelease().GetNotedToken() != 0 {
				d.Settle(nil, routing.ErrLeaderChanged)
			}
			rest.Abandon()
		}
	}
	force := again.GetForceRelease()
	request := lossRequest{delayMillis: force.GetLockDelayMs()}
	request.untilStopped = force != nil && l.shard.State.WaitsForHolders(force)
	l.noteLosses(part.UnnotedLosses, request, func(delayMillis int64, err error) {
		if err != nil || d.IsSettled {
			d.Settle(nil, err)
			return
		}
		if request.untilStopped {
			force.NotedDelayMs = max(force.NotedDelayMs, delayMillis)
		} else if delayMillis > force.GetLockDelayMs() {
			force.LockDelayMs = &delayMillis
		}
		l.proposals = append(l.proposals, consensus.Proposal{Data: shardpb.MustMarshal(again), RequiredTerm: l.term, Done: rest.Applied})
	})
	return d
}

// maxNotedLosses is how many lost locks fit into an entry, even with the longest names and
// reasons.
const maxNotedLosses = 400

// lossRequest is the lock-delay that a forced release wants.
type lossRequest struct {
	delayMillis  int64
	untilStopped bool // for as long as the holders may still work
}

// noteLosses tells the home groups of leases which locks are about to be taken from them,
// and calls done when all of them know it (R24), or with an error. done gets the requested lock-delay,
// extended to cover what the leases were promised (R14).
func (l *shardLeader) noteLosses(
	losses []*leasepb.LostLock, request lossRequest, done func(delayMillis int64, err error),
) {
	byHome := make(map[uint64][]*leasepb.LostLock)
	for _, lost := range losses {
		home := lease.IDFromBytes(lost.Lease).HomeHash()
		byHome[home] = append(byHome[home], lost)
	}
	if len(byHome) == 0 {
		done(request.delayMillis, nil)
		return
	}
	var parts [][]*leasepb.LostLock
	for _, home := range slices.Sorted(maps.Keys(byHome)) {
		parts = slices.AppendSeq(parts, slices.Chunk(byHome[home], maxNotedLosses))
	}
	var failed error
	open, delayMillis := len(parts), request.delayMillis
	for _, locks := range parts {
		op := &leasepb.NoteLostLocks{Locks: locks, LockDelayMs: request.delayMillis, UntilStopped: request.untilStopped}
		note := &leasepb.Command{
			Format:   l.shard.State.Format(), // a home group of an older format would ignore UntilStopped
			AtUnixMs: l.shard.requests.WallClock().UnixMilli(),
			Op:       &leasepb.Command_NoteLostLocks{NoteLostLocks: op},
		}
		home := lease.IDFromBytes(locks[0].Lease).HomeHash()
		l.sendMessage(home, routing.Message{Command: note}, participantTimeout, func(_ time.Duration, r *leasepb.Result, err error) {
			failed, delayMillis = cmp.Or(failed, err), max(delayMillis, r.GetLockDelayMs())
			if open--; open == 0 {
				done(delayMillis, failed)
			}
		})
	}
}

// proposeExpired proposes the commands that end expired timers, up to batch of them in each. open
// counts the entries that are not yet applied, and never exceeds maxOpen.
func (l *shardLeader) proposeExpired[K comparable](t *timerHeap[K], open *int, maxOpen, batch int, endTimers func([]*leaderTimer[K]) *leasepb.Command) {
	for *open < maxOpen {
		fired := t.fireExpired(l.now, batch)
		if len(fired) == 0 {
			return
		}
		*open++
		l.proposeCommand(endTimers(fired), func(err error) {
			*open--
			l.rearmTimers(t, fired, err)
		})
	}
}

func (l *shardLeader) expireLeases() {
	l.proposeExpired(&l.timers.leaseTimers, &l.openEntries.expires, maxExpires, expireBatch, func(fired []*leaderTimer[lease.ID]) *leasepb.Command {
		expire := &leasepb.Expire{}
		for _, tm := range fired {
			expire.Leases = append(expire.Leases, tm.id[:])
		}
		return &leasepb.Command{Op: &leasepb.Command_Expire{Expire: expire}}
	})
}

// cancelOverdueWaits cancels requests that have waited for their maximum time (R13).
func (l *shardLeader) cancelOverdueWaits() {
	for _, tm := range l.timers.waitTimers.fireExpired(l.now, maxCancels-l.openEntries.cancels) {
		pending := l.waiting.queuedRequests[tm.id]
		attempt := l.coordinator.transactionAttempts[l.shard.State.TransactionOf(pending.waitingAttempt.Lease, tm.id)]
		if attempt != nil && attempt.mayBeGranted(l.now, tm.fullDuration) {
			l.timers.waitTimers.rearmTimer(tm, l.now+blockedThreshold)
			continue
		}
		l.proposeCancel(cancelCommand(pending.waitingAttempt, leasepb.CancelReason_CANCEL_WAIT_OVER), func(err error) {
			l.rearmTimers(&l.timers.waitTimers, []*leaderTimer[lease.AttemptID]{tm}, err)
		})
	}
}

func (l *shardLeader) proposeCancel(cancel *leasepb.Command, done func(error)) {
	l.openEntries.cancels++
	l.proposeCommand(cancel, func(err error) {
		l.openEntries.cancels--
		done(err)
	})
}

func cancelCommand(at lease.WaitingAttempt, reason leasepb.CancelReason) *leasepb.Command {
	return &leasepb.Command{Op: &leasepb.Command_Cancel{Cancel: &leasepb.Cancel{
		Lease: at.Lease[:], Lock: &leasepb.LockRef{Namespace: at.Namespace, Lock: at.Lock},
		Attempt: &leasepb.Attempt{Boot: at.Attempt.Boot, Id: at.Attempt.Number, SendCount: at.SendCount}, Reason: reason,
	}}}
}

// endLockDelays opens locks after their lock-delay (R14).
func (l *shardLeader) endLockDelays() {
	l.proposeExpired(&l.timers.lockDelayTimers, &l.openEntries.lockDelayEnds, maxLockDelayEntries, lockDelayBatch, func(fired []*leaderTimer[lockDelayID]) *leasepb.Command {
		end := &leasepb.EndLockDelay{}
		for _, tm := range fired {
			end.Locks = append(end.Locks, lockDelayRef(tm))
		}
		return &leasepb.Command{Op: &leasepb.Command_EndLockDelay{EndLockDelay: end}}
	})
}

// rearmTimers starts timers again if their proposal had no effect or was certainly not done
// (R6). If the outcome is unknown, the timers stay in the firing state: the leadership has
// ended, and the next leader has its own timers.
func (l *shardLeader) rearmTimers[K comparable](t *timerHeap[K], fired []*leaderTimer[K], err error) {
	until := l.now + noEffectRetryPause
	switch {
	case err == nil:
	case routing.CertainlyNotDone(err):
		until = l.now + proposalRetryPause
	default:
		return
	}
	for _, tm := range fired {
		t.rearmTimer(tm, until)
	}
}

// nextWakeup returns the time at which collectProposals must run again, or 0.
func (l *shardLeader) nextWakeup() time.Duration {
	var at time.Duration
	if l.openEntries.expires < maxExpires {
		at = l.timers.leaseTimers.firstCheckAt()
	}
	if l.openEntries.cancels < maxCancels {
		at = consensus.EarlierTime(at, l.timers.waitTimers.firstCheckAt())
		at = consensus.EarlierTime(at, l.waiting.grace.timers.firstCheckAt())
	}
	if l.openEntries.lockDelayEnds < maxLockDelayEntries {
		at = consensus.EarlierTime(at, l.timers.lockDelayTimers.firstCheckAt())
	}
	if l.mayCheckpointPromises() {
		at = consensus.EarlierTime(at, l.timers.promiseTimers.firstCheckAt())
	}
	if at != 0 {
		at = max(at, l.now+wakeGranularity)
	}
	for _, next := range []time.Duration{l.participant.nextResolveAt, l.coordinator.attemptWakeAt} {
		at = consensus.EarlierTime(at, next)
	}
	at = consensus.EarlierTime(at, l.participant.barrierWaits.nextDeadline())
	at = consensus.EarlierTime(at, l.transactionWindow.nextWakeup())
	at = consensus.EarlierTime(at, l.trimmer.dueAt)
	if len(l.delayedTasks) > 0 {
		at = consensus.EarlierTime(at, l.delayedTasks[0].dueAt)
	}
	at = consensus.EarlierTime(at, l.inherited.scan.dueAt)
	at = consensus.EarlierTime(at, l.checkpoints.nextWakeup())
	if l.isUninitialized() {
		at = consensus.EarlierTime(at, l.claimRangesAt)
	}
	if len(l.blockingQueries.wokenLists) > 0 {
		at = consensus.EarlierTime(at, l.now+wakeGranularity)
	}
	if l.shard.State.HasUnfinishedWork() && l.openEntries.proceeds == 0 {
		at = consensus.EarlierTime(at, max(l.proceedAt, l.now+wakeGranularity))
	}
	return at
}
