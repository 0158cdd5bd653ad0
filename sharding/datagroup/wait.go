package datagroup

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// An acquire that has to wait gets no final result from its own entry. A later entry grants the lock or ends the wait
// (R13). The queue is replicated, but the calls of its waiters are open only at the leader. This file matches the
// results of each entry to those calls. An attempt is one request of a client, however often its node sends it. A new
// leader inherits attempts without their calls, and gives the nodes a grace period to send them again.

// waitingRequests are the acquires in the queues of a group, with the calls that wait for their results (R13).
type waitingRequests struct {
	leader         *shardLeader
	queuedRequests map[lease.AttemptID]*pendingAcquire
	heldLeases     heldLeases
	grace          gracePeriods
}

func newWaitingRequests(l *shardLeader) waitingRequests {
	return waitingRequests{
		leader: l, queuedRequests: make(map[lease.AttemptID]*pendingAcquire), heldLeases: make(heldLeases),
		grace: newGracePeriods(l),
	}
}

// adoptWaitingAttempts makes a detached pendingAcquire for each queue entry that has none. Their
// requests were sent to an earlier leader or to another group, and the serving nodes will
// send them again to this leader.
func (waiting *waitingRequests) adoptWaitingAttempts(now time.Duration) {
	for w := range waiting.leader.shard.State.WaitingAttempts {
		if waiting.queuedRequests[w.Attempt] != nil {
			continue
		}
		waiting.queuedRequests[w.Attempt] = &pendingAcquire{
			leader: waiting.leader, waitingAttempt: w, waitingSince: now,
		}
		if !w.IsPrepare {
			waiting.grace.cancelWaitAfter(waiting.grace.afterTakeover(), w)
		}
	}
	waiting.grace.startTimers(now)
}

// failAll fails the requests, ordered by attempt: the order of a map would differ from run to run.
func (waiting *waitingRequests) failAll(err error) {
	for _, a := range slices.SortedFunc(maps.Keys(waiting.queuedRequests), compareAttempts) {
		waiting.queuedRequests[a].Settle(nil, err)
	}
}

// enqueueRequest returns the request of an acquire or a Prepare that a later entry will answer.
func (waiting *waitingRequests) enqueueRequest(
	now time.Duration, cmd *leasepb.Command, o *lease.Outcome,
) *pendingAcquire {
	attempt := attemptID(o.Result.Attempt)
	if before := waiting.queuedRequests[attempt]; before != nil {
		before.Settle(nil, routing.ErrLeaderChanged) // every request gets an answer, also an earlier send
	}
	pending := &pendingAcquire{leader: waiting.leader, waitingSince: now, hasKey: cmd.Key != nil}
	waiting.queuedRequests[attempt] = pending
	waiting.grace.reattach(now, attempt)
	if p := cmd.GetPrepare(); p != nil {
		waiting.replaceEarlierPrepares(pending, p)
		return pending
	}
	for i := range o.Timers {
		if id := &o.Timers[i].ID; id.Kind == lease.TimerWait && timerAttemptID(*id) == attempt {
			pending.waitingAttempt = lease.WaitingAttempt{
				Attempt: attempt, SendCount: o.Result.Attempt.GetSendCount(),
				Lease: id.Lease, Namespace: id.Namespace, Lock: id.Lock,
			}
		}
	}
	if len(cmd.HeldLeases) > 0 {
		waiting.heldLeases[attempt] = &holdingWaiter{
			lease: pending.waitingAttempt.Lease, held: cmd.HeldLeases, isTransaction: o.Result.Transaction != nil,
		}
	}
	return pending
}

// replaceEarlierPrepares makes pending the only attempt of its queued Prepare. The others are from earlier coordinators
// of the transaction, and would otherwise accumulate.
func (waiting *waitingRequests) replaceEarlierPrepares(pending *pendingAcquire, p *leasepb.Prepare) {
	pending.intentResolver = waiting.leader.participant.intentResolvers[lease.TransactionIDOf(p.Transaction)]
	for _, queued := range waiting.leader.shard.State.AttemptsOfPrepare(p) {
		if queued.Attempt == attemptID(p.Acquire.Attempt) {
			pending.waitingAttempt = queued
		} else {
			waiting.grace.cancelWaitAfter(&detachment{reason: leasepb.CancelReason_CANCEL_NODE_GONE}, queued)
		}
	}
}

// noteGrantedSend reattaches an attempt whose later send has found its grant.
func (waiting *waitingRequests) noteGrantedSend(now time.Duration, cmd *leasepb.Command, r *leasepb.Result) {
	op := cmd.GetAcquire()
	if op == nil || r.Code != leasepb.Code_OK {
		return
	}
	a := attemptID(op.Attempt)
	d := waiting.grace.detachments[a]
	if d != nil && d.grantedAt != 0 && op.Attempt.GetSendCount() > d.cancel.GetCancel().Attempt.SendCount {
		waiting.grace.reattach(now, a)
	}
}

// takeOwnResult gives a command its final result if its entry has queued it and ended its wait too, as
// after a resize or a return to its place (R43). No later entry would answer it.
func (waiting *waitingRequests) takeOwnResult(o *lease.Outcome) {
	own := attemptID(o.Result.Attempt)
	i := slices.IndexFunc(o.AttemptResults, func(a lease.AttemptResult) bool { return a.Attempt == own })
	if i >= 0 && o.Result.Code == leasepb.Code_QUEUED && waiting.queuedRequests[own] == nil {
		o.Result = o.AttemptResults[i].Result()
		o.AttemptResults = slices.Delete(o.AttemptResults, i, i+1)
	}
}

// answerRequests responds to the waiting attempts that an entry has granted or ended, and forgets them. A grant gets
// the time that it has waited. If an attempt has no open call, takeBackUndelivered decides whether its grant stays
// (R13). proposed is when this leader appended the entry.
func (waiting *waitingRequests) answerRequests(now, proposed time.Duration, o *lease.Outcome) {
	waiting.grace.startTimers(now)
	var grants []answeredGrant
	var keyed []keyedResponse
	if key := o.Result.NewKey; key != nil && len(o.AttemptResults) > 0 {
		// The entry's own acquire may have joined detached attempts with its key, and shares their grant.
		grants = append(grants, answeredGrant{keyIndex: key.Index})
		keyed = append(keyed, keyedResponse{result: o.Result})
	}
	marker := waiting.leader.newGrantMarker(proposed, o)
	for i := range o.AttemptResults {
		a := &o.AttemptResults[i]
		pending, r, detached := waiting.queuedRequests[a.Attempt], a.Result(), waiting.grace.remove(a.Attempt)
		if pending == nil { // the same entry brought the queue entry here and ended it
			pending = &pendingAcquire{leader: waiting.leader, waitingSince: now}
			detached = waiting.grace.afterTakeover()
		}
		delete(waiting.queuedRequests, a.Attempt)
		delete(waiting.heldLeases, a.Attempt)
		if r.Code == leasepb.Code_WRONG_GROUP {
			pending.Settle(nil, routing.ErrNamespaceMoving)
			continue
		}
		waiting.leader.completeResult(now, r)
		if r.Code == leasepb.Code_OK {
			// WaitedMs lets the client count the TTL from the grant instead of from its
			// request. It must not reach beyond the proposal: a new leader starts the TTL
			// at its election, which can be any moment after that (S3). The TTL of a
			// one-shot lease that was already running did not wait for this grant.
			if a.IsFirstGrant() || !r.OneShot {
				r.WaitedMs = max(0, proposed-pending.waitingSince).Milliseconds()
			}
			if detached == nil {
				marker.mark(a, r)
			}
			if pending.intentResolver != nil {
				waiting.leader.participant.noteReserved(now, pending.intentResolver)
			}
			if !a.IsVote() && (detached != nil || r.NewKey != nil) {
				grants = append(grants, newAnsweredGrant(a.Attempt, a.SendCount, r, detached))
			}
		}
		if r.NewKey != nil && detached == nil {
			keyed = append(keyed, keyedResponse{result: r, request: pending})
			continue
		}
		pending.Settle(withoutNewKey(r), nil)
	}
	respondToKeyed(keyed)
	waiting.takeBackUndelivered(now, grants)
}

// cancelRemoteGrants continues an applied Cancel in the other groups in which the acquire may have locks.
// The answer comes when they have applied it.
func (waiting *waitingRequests) cancelRemoteGrants(cmd *leasepb.Cancel, r *leasepb.Result) *routing.Promise {
	r.Attempt = cmp.Or(r.Attempt, cmd.Attempt) // the result names the recipient of a keyed grant
	d := waiting.leader.newPromise(routing.ErrLeaderChanged)
	cancels := lease.UndoGrant(r, false, waiting.leader.shard.requests.WallClock().UnixMilli())
	open := len(cancels)
	for _, cancel := range cancels {
		to, m := lease.HashNamespace(cancel.GetCancel().Lock.Namespace), routing.Message{Command: cancel}
		waiting.leader.sendMessage(to, m, routing.GoneWithin, func(_ time.Duration, r *leasepb.Result, err error) {
			if r.GetCode() == leasepb.Code_RESERVED { // no leader was there to wait for the intent, so the lock stays
				err = routing.ErrLeaderChanged
			}
			if open--; open == 0 || err != nil {
				d.Settle(&leasepb.Result{}, err)
			}
		})
	}
	return d
}

func attemptID(a *leasepb.Attempt) lease.AttemptID {
	return lease.AttemptID{Boot: a.GetBoot(), Number: a.GetId()}
}

func compareAttempts(a, b lease.AttemptID) int {
	return cmp.Or(cmp.Compare(a.Boot, b.Boot), cmp.Compare(a.Number, b.Number))
}
