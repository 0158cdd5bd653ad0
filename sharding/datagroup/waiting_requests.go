package datagroup

import (
	"cmp"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// waitingRequests are the acquires in the queues of a group. Their leader cancels those of clients
// and processes that are gone (R13).
type waitingRequests struct {
	leader         *shardLeader
	queuedRequests map[lease.AttemptID]*pendingAcquire
	// queuedPerProcess counts, for each process, its queued requests for leases with their
	// home in this group.
	queuedPerProcess map[uint64]int
	// abandonedRequests are queued requests to cancel: the client has left, or a later
	// request replaced them.
	abandonedRequests []*pendingAcquire
	sweepAt           time.Duration // when sweepAbandoned runs next; 0: not scheduled
}

// adoptWaitingAttempts makes a pendingAcquire for each queue entry that has none. Their
// requests were sent to an earlier leader or to another group, and the serving nodes will
// send them again to this leader.
func (q *waitingRequests) adoptWaitingAttempts(now time.Duration) {
	for w := range q.leader.shard.State.WaitingAttempts {
		if q.queuedRequests[w.Attempt] == nil {
			q.trackRequest(w.Attempt, &pendingAcquire{leader: q.leader, waitingAttempt: w, waitingSince: now})
			q.scheduleSweep(now + q.leader.shard.config.ElectionTimeout)
		}
	}
}

// trackRequest stores a queued request until its attempt is answered. It replaces the
// request of an earlier send of the same attempt.
func (q *waitingRequests) trackRequest(a lease.AttemptID, w *pendingAcquire) {
	q.forgetRequest(a)
	q.queuedRequests[a] = w
	q.countRequest(a.Boot, w)
}

func (q *waitingRequests) forgetRequest(a lease.AttemptID) {
	w := q.queuedRequests[a]
	if w == nil {
		return
	}
	delete(q.queuedRequests, a)
	if w.countedForProcess {
		if q.queuedPerProcess[a.Boot]--; q.queuedPerProcess[a.Boot] == 0 {
			delete(q.queuedPerProcess, a.Boot)
		}
	}
}

func (q *waitingRequests) countRequest(boot uint64, w *pendingAcquire) {
	if w.countedForProcess = q.ownsLease(w); w.countedForProcess {
		q.queuedPerProcess[boot]++
	}
}

// recountRequests counts the queued requests again after a move, because a move changes
// which leases have their home here.
func (q *waitingRequests) recountRequests() {
	clear(q.queuedPerProcess)
	for a, w := range q.queuedRequests {
		q.countRequest(a.Boot, w)
	}
	q.abandonedRequests = q.requestsWhere(func(w *pendingAcquire) bool { return w.abandoned || w.replaced })
	q.scheduleSweep(q.leader.now)
}

// noteAbandoned schedules the Cancel of a request that needs no answer any more.
func (q *waitingRequests) noteAbandoned(w *pendingAcquire) {
	q.abandonedRequests = append(q.abandonedRequests, w)
	q.scheduleSweep(q.leader.now)
}

// requestsWhere returns the selected requests, ordered by attempt: the order of a map would
// differ from run to run.
func (q *waitingRequests) requestsWhere(wanted func(*pendingAcquire) bool) []*pendingAcquire {
	var some []*pendingAcquire
	for _, w := range q.queuedRequests {
		if wanted(w) {
			some = append(some, w)
		}
	}
	slices.SortFunc(some, func(a, b *pendingAcquire) int {
		return compareAttempts(a.waitingAttempt.Attempt, b.waitingAttempt.Attempt)
	})
	return some
}

// enqueueRequest returns the request of an acquire that a later entry will answer.
func (q *waitingRequests) enqueueRequest(now time.Duration, o *lease.Outcome) *pendingAcquire {
	attempt := lease.AttemptID{Boot: o.Result.Attempt.GetBoot(), Number: o.Result.Attempt.GetId()}
	if before := q.queuedRequests[attempt]; before != nil {
		before.Settle(nil, routing.ErrLeaderChanged) // every request gets an answer, also an earlier send
	}
	w := &pendingAcquire{leader: q.leader, waitingSince: now}
	for i := range o.Timers {
		if id := &o.Timers[i].ID; id.Kind == lease.TimerWait && timerAttemptID(*id) == attempt {
			w.waitingAttempt = lease.WaitingAttempt{Attempt: attempt, SendCount: o.Result.Attempt.GetSendCount(), Lease: id.Lease, Namespace: id.Namespace, Lock: id.Lock}
		}
	}
	q.trackRequest(attempt, w)
	if q.leader.shard.processLinks.isRemoteBoot(attempt.Boot) {
		q.scheduleSweep(now + q.leader.shard.config.ElectionTimeout/2)
	}
	return w
}

// takeOwnResult gives a command its final result if its entry has queued it and ended its wait too, as
// after a resize. No later entry would answer it.
func (q *waitingRequests) takeOwnResult(o *lease.Outcome) {
	own := lease.AttemptID{Boot: o.Result.Attempt.GetBoot(), Number: o.Result.Attempt.GetId()}
	i := slices.IndexFunc(o.AttemptResults, func(a lease.AttemptResult) bool { return a.Attempt == own })
	if i >= 0 && o.Result.Code == leasepb.Code_QUEUED && q.queuedRequests[own] == nil {
		o.Result = o.AttemptResults[i].Result()
		o.AttemptResults = slices.Delete(o.AttemptResults, i, i+1)
	}
}

// answerRequests answers the attempts that ended with this entry.
func (q *waitingRequests) answerRequests(now, proposed time.Duration, answers []lease.AttemptResult) {
	for i := range answers {
		a := &answers[i]
		w, r := q.queuedRequests[a.Attempt], a.Result()
		if w == nil {
			w = &pendingAcquire{leader: q.leader, waitingSince: now} // the same entry brought the queue entry here and ended it
		}
		q.forgetRequest(a.Attempt)
		if r.Code == leasepb.Code_WRONG_GROUP {
			w.Settle(nil, routing.ErrNamespaceMoving)
			continue
		}
		q.leader.completeResult(now, r)
		if r.Code == leasepb.Code_OK {
			// WaitedMs lets the client count the TTL from the grant instead of from its
			// request. It must not reach beyond the proposal: a new leader starts the TTL
			// at its election, which can be any moment after that (S3). The TTL of a
			// one-shot lease that was already running did not wait for this grant.
			if a.IsFirstGrant() || !r.OneShot {
				r.WaitedMs = max(0, proposed-w.waitingSince).Milliseconds()
			}
			if w.intentResolver != nil {
				q.leader.participant.noteReserved(now, w.intentResolver)
			}
			// A grant to a remote lease is the vote of a participant: the home group decides about it.
			if !w.hasReceiver() && q.leader.shard.State.OwnsHash(lease.IDFromBytes(r.Lease).HomeHash()) {
				q.cancelIfGone(r, lease.WaitingAttempt{Attempt: a.Attempt, SendCount: a.SendCount}, w.abandoned, now)
			}
		}
		w.Settle(r, nil)
	}
}

// cancelIfGone cancels a grant whose result reaches no node, if the client has left, or if the process
// turns out to be unreachable. A process that lives sends the request again, and then the Cancel has no
// effect (R27). A grant with an idempotency key stays, because the client can retry.
func (q *waitingRequests) cancelIfGone(r *leasepb.Result, at lease.WaitingAttempt, isClientGone bool, grantedAt time.Duration) {
	l, timeout := q.leader, q.leader.shard.config.ElectionTimeout
	at.Lease, at.Namespace, at.Lock = lease.IDFromBytes(r.Lease), r.Grants[0].Namespace, r.Grants[0].Lock
	// A direct acquire has no record here, nor has a request of v0.2.0. The Cancel names their locks.
	cancel, byNamespace := cancelCommand(at, goneReason(isClientGone)), lease.UndoGrant(r, false, 0)
	cancel.GetCancel().OtherLocks, cancel.GetCancel().ForLockGroup = byNamespace[0].GetCancel().OtherLocks, !l.shard.State.OwnsHash(at.Lease.HomeHash())
	if r.HasIdempotencyKey || len(byNamespace) > 1 && l.shard.State.Format() < lease.SessionFormat {
		return
	}
	var check func()
	check = func() {
		switch isGone := isClientGone || q.isUnreachable(at.Attempt.Boot); {
		case l.now-grantedAt > lease.KeyRetention/2: // the group must still remember a later send
		case isGone && l.openEntries.cancels < maxCancels:
			l.proposeCancel(cancel, func(err error) {
				if err != nil {
					l.scheduleTask(proposalRetryPause, check)
				}
			})
		case isGone:
			l.scheduleTask(wakeGranularity, check)
		case l.now-grantedAt < 2*timeout:
			l.scheduleTask(timeout/2, check)
		}
	}
	l.scheduleTask(0, check)
}

// cancelRemoteGrants continues an applied Cancel in the other groups in which the acquire may have locks.
// The answer comes when they have applied it.
func (q *waitingRequests) cancelRemoteGrants(cmd *leasepb.Cancel, r *leasepb.Result) *routing.Promise {
	r.Attempt = cmd.Attempt
	d, cancels := q.leader.newPromise(routing.ErrLeaderChanged), lease.UndoGrant(r, false, q.leader.shard.requests.WallClock().UnixMilli())
	open := len(cancels)
	for _, cancel := range cancels {
		sendMessage(q.leader, lease.HashNamespace(cancel.GetCancel().Lock.Namespace), routing.Message{Command: cancel}, routing.GoneWithin, func(_ time.Duration, _ *leasepb.Result, err error) {
			if open--; open == 0 || err != nil {
				d.Settle(&leasepb.Result{}, err)
			}
		})
	}
	return d
}

// callerGone records that the locks of a command were granted after its caller had given up,
// or, without clientGone, after the link to the caller's node was lost.
func (q *waitingRequests) callerGone(command []byte, r *leasepb.Result, clientGone bool) {
	cmd, err := lease.DecodeCommand(command)
	if op := cmd.GetAcquire(); err == nil && op != nil && r.Code == leasepb.Code_OK {
		a := op.Attempt
		q.cancelIfGone(r, lease.WaitingAttempt{Attempt: lease.AttemptID{Boot: a.GetBoot(), Number: a.GetId()}, SendCount: a.GetSendCount()}, clientGone, q.leader.now)
	}
}

func (q *waitingRequests) scheduleSweep(at time.Duration) {
	q.sweepAt = consensus.EarlierTime(q.sweepAt, at)
}

// sweepAbandoned cancels the queue entries of clients and processes that are gone (R13).
func (q *waitingRequests) sweepAbandoned() {
	if q.sweepAt == 0 || q.leader.now < q.sweepAt {
		return
	}
	q.sweepAt = 0
	lost := q.unreachableProcesses()
	unwanted := slices.DeleteFunc(q.abandonedRequests, func(w *pendingAcquire) bool { return !w.replaced && !q.ownsLease(w) })
	q.abandonedRequests = nil
	if len(lost) > 0 {
		unwanted = append(unwanted, q.requestsWhere(func(w *pendingAcquire) bool {
			return q.ownsLease(w) && slices.Contains(lost, w.waitingAttempt.Attempt.Boot)
		})...)
	}
	for _, w := range unwanted {
		switch {
		case w.IsSettled || w.cancelProposed:
		case q.leader.openEntries.cancels >= maxCancels:
			q.abandonedRequests = append(q.abandonedRequests, w)
			q.scheduleSweep(q.leader.now + wakeGranularity)
		default:
			q.cancelAbandoned(w)
		}
	}
}

// unreachableProcesses returns the unreachable processes that have requests here. It schedules the
// next check if there are other processes to observe.
func (q *waitingRequests) unreachableProcesses() (lost []uint64) {
	for boot := range q.queuedPerProcess {
		if q.isUnreachable(boot) {
			lost = append(lost, boot)
		}
		if q.leader.shard.processLinks.isRemoteBoot(boot) {
			q.scheduleSweep(q.leader.now + q.leader.shard.config.ElectionTimeout/2)
		}
	}
	return lost
}

// isUnreachable tells whether a process has not been connected for an election timeout.
func (q *waitingRequests) isUnreachable(boot uint64) bool {
	links := q.leader.shard.processLinks
	return boot != 0 && links.isRemoteBoot(boot) && links.unreachableFor(q.leader.now, boot) >= q.leader.shard.config.ElectionTimeout
}

// ownsLease tells whether the lease of a queued request has its home in this group. The queue
// entry of a remote lease belongs to a transaction, and only its home group may end it (R12).
func (q *waitingRequests) ownsLease(w *pendingAcquire) bool {
	return q.leader.shard.State.OwnsHash(w.waitingAttempt.Lease.HomeHash())
}

func (q *waitingRequests) cancelAbandoned(w *pendingAcquire) {
	w.cancelProposed = true
	q.leader.proposeCancel(cancelCommand(w.waitingAttempt, goneReason(w.abandoned)), func(err error) {
		w.cancelProposed = false
		if err != nil {
			q.abandonedRequests = append(q.abandonedRequests, w)
			q.scheduleSweep(q.leader.now + proposalRetryPause)
		}
	})
}

// goneReason returns the reason of a Cancel: the client is gone, or else its node.
func goneReason(isClientGone bool) leasepb.CancelReason {
	if isClientGone {
		return leasepb.CancelReason_CANCEL_CLIENT_GONE
	}
	return leasepb.CancelReason_CANCEL_NODE_GONE
}

func compareAttempts(a, b lease.AttemptID) int {
	return cmp.Or(cmp.Compare(a.Boot, b.Boot), cmp.Compare(a.Number, b.Number))
}
