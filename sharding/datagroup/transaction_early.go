package datagroup

import (
	"encoding/binary"
	"slices"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// The coordinator's side of an early round, whose Prepares precede the entry of the acquire (R44). Until that entry
// is applied, the round exists only as a transactionAttempt of this leader. It never queues, and decides nothing: as
// soon as anything but a vote happens, the leader proposes the acquire without votes, and the round continues as the
// first one of an ordinary transaction.

const (
	// earlyRoundPatience is how long the acquire waits for the votes. Its wait begins only with its entry, so
	// maxEarlyRoundPatience keeps the response within routing.ResponseTimeout even if the patience is scaled.
	earlyRoundPatience    = 250 * time.Millisecond
	maxEarlyRoundPatience = time.Second
	// finishDelay is how long the Finish commands of an early round wait for a release that makes them unnecessary
	// (R45). Watchers of a lock in another group see its grant that much later. The time is rounded up to a multiple
	// of finishGranularity, so that many transactions share the entry of their acknowledgments.
	finishDelay       = 50 * time.Millisecond
	finishGranularity = 25 * time.Millisecond
	// releasingFinishDelay is added if the lease has released a lock in its home group meanwhile. The other parts of
	// that release are probably on their way, but under load their reports need longer than finishDelay. Each Finish
	// would then be an entry without effect, just when the groups are busiest.
	releasingFinishDelay = 4 * finishGranularity
)

// earlyRound is the part of a transactionAttempt that it has until the entry of its acquire is applied.
type earlyRound struct {
	command    *leasepb.Command
	done       func(result any, err error) // responds to the caller
	isProposed bool
	// refuser is the first participant that has not voted yes. refusal is its result, or nil if it has not responded.
	refuser *participantNamespace
	refusal *leasepb.Result
}

// startEarlyRound sends the Prepares of an acquire ahead of its entry, and calls done with the entry's result. It
// returns false if the acquire must be proposed as it is.
func (c *coordinator) startEarlyRound(cmd *leasepb.Command, done func(result any, err error)) bool {
	l := c.leader
	if !l.shard.State.MayPrepareEarly(cmd) {
		return false
	}
	var random [8]byte
	routing.MustReadRandom(l.shard.requests.RandomSource, random[:])
	round, t := l.shard.State.PlanEarlyRound(cmd.GetAcquire(), binary.BigEndian.Uint64(random[:]))
	if c.transactionAttempts[t.ID] != nil {
		return false
	}
	cmd.Format, cmd.GetAcquire().EarlyRound = l.shard.State.Format(), round
	attempt := c.addAttempt(t, roundPlan{round: roundAtOnce})
	attempt.early, attempt.transactionBegan = &earlyRound{command: cmd, done: done}, l.now
	for _, p := range attempt.participants {
		if !p.inHomeGroup {
			attempt.sendPrepare(p, 0, false)
		}
	}
	attempt.scheduleWakeup(l.now + min(l.shard.requests.ScaleTimeout(earlyRoundPatience), maxEarlyRoundPatience))
	return true
}

// handleEarlyVote handles a participant's result, or nil if it did not respond in time.
func (attempt *transactionAttempt) handleEarlyVote(p *participantNamespace, r *leasepb.Result) {
	if r != nil && r.Code == leasepb.Code_OK {
		p.setVotes(r.Grants)
	}
	if !p.hasVoted() && attempt.early.refuser == nil {
		attempt.early.refuser, attempt.early.refusal = p, r
	}
	isAwaited := func(p *participantNamespace) bool { return !p.inHomeGroup && !p.hasVoted() }
	if attempt.early.refuser != nil || attempt.leader.groupBackup.holdsCommits {
		attempt.proposeAcquire(nil)
	} else if !slices.ContainsFunc(attempt.participants, isAwaited) {
		attempt.proposeAcquire(attempt.votes())
	}
}

// proposeAcquire proposes the entry of an early round, unless that is done. With votes, the entry may commit.
func (attempt *transactionAttempt) proposeAcquire(votes []*leasepb.PreparedLock) {
	l, early := attempt.leader, attempt.early
	if early.isProposed {
		return
	}
	early.isProposed, attempt.wakeAt, attempt.decidedAt = true, 0, l.now
	early.command.GetAcquire().EarlyRound.Votes = votes
	l.proposeForResult(early.command, func(result any, err error) {
		// If the outcome is unknown, the round must stay pending for as long as this leader responds to queries.
		if l.shard.leader == l && routing.CertainlyNotDone(err) {
			l.coordinator.endAttempts([]lease.TransactionID{attempt.transaction.ID})
		}
		early.done(result, err)
	})
}

// isCommitting reports whether an entry that may commit the transaction is proposed, but not yet applied.
func (attempt *transactionAttempt) isCommitting() bool {
	if attempt.early != nil {
		return len(attempt.early.command.GetAcquire().EarlyRound.Votes) > 0
	}
	return attempt.deciding && attempt.proposedVerdict == leasepb.Verdict_VERDICT_COMMIT
}

// followEarlyRound updates the coordinator after the entry of an early round.
func (c *coordinator) followEarlyRound(id lease.TransactionID) {
	l := c.leader
	t, attempt := l.shard.State.Transaction(id), c.transactionAttempts[id]
	switch {
	case attempt == nil || attempt.early == nil:
	case t == nil: // the entry had another result, or has begun a transaction under another number
		c.endAttempts([]lease.TransactionID{id})
	case t.Committed:
		l.observePhase(phaseDecide, l.now-attempt.decidedAt)
		l.shard.Metrics.decisionCounts[leasepb.Verdict_VERDICT_COMMIT].Add(1)
		c.delayFinish(t)
	default:
		attempt.continueEarlyRound(t)
	}
}

// continueEarlyRound makes the round an ordinary one, and handles what has happened while it had no record.
func (attempt *transactionAttempt) continueEarlyRound(t *lease.Transaction) {
	l, early := attempt.leader, attempt.early
	attempt.early, attempt.transaction = nil, t
	for i, r := range t.Locks {
		attempt.participant(r.Namespace).inHomeGroup = t.IsLocal[i] // a freeze may have taken the namespace away
	}
	attempt.addHomeVotes()
	switch {
	case len(l.coordinator.outcomePromises[t.ID]) > 0:
		attempt.proposeWithdrawal()
	case early.refuser != nil:
		attempt.handleVote(l.now, early.refuser, early.refusal)
	default:
		attempt.advanceRound(l.now)
	}
}

// delayedFinish is a committed early round whose Finish commands wait for a release (R45).
type delayedFinish struct {
	transaction lease.TransactionID
	isReleasing bool // see releasingFinishDelay
}

func (c *coordinator) delayFinish(t *lease.Transaction) {
	now, id := c.leader.now, t.Lease
	c.sendDelayedFinish(id) // of an earlier round, if a late copy of its acquire has created the lease again
	delayed := &delayedFinish{transaction: t.ID}
	c.delayedFinishes[id] = delayed
	dueAt := (now + finishDelay).Truncate(finishGranularity) + finishGranularity
	c.leader.scheduleTask(dueAt-now, func() {
		if delayed.isReleasing && c.delayedFinishes[id] == delayed {
			c.leader.scheduleTask(releasingFinishDelay, func() { c.sendDelayedFinish(id) })
			return
		}
		c.sendDelayedFinish(id)
	})
}

// noteRelease records that a lease has released a lock in this group.
func (c *coordinator) noteRelease(by lease.ID) {
	if delayed := c.delayedFinishes[by]; delayed != nil {
		delayed.isReleasing = true
	}
}

// sendDelayedFinish sends the Finish commands of a lease's early round, if they are still delayed. A namespace that
// the lease no longer lists needs none: its group has reported that the lease has nothing there (R11).
func (c *coordinator) sendDelayedFinish(of lease.ID) {
	delayed := c.delayedFinishes[of]
	if delayed == nil {
		return
	}
	delete(c.delayedFinishes, of)
	// The list counts only together with the record. A move takes both away, and a thaw brings both back.
	t := c.leader.shard.State.Transaction(delayed.transaction)
	if t == nil {
		return
	}
	for _, namespace := range t.Unacknowledged {
		if c.leader.shard.State.ListsNamespace(of, namespace) {
			c.deliverFinish(t, namespace)
		} else {
			c.acknowledgeFinish(t, namespace)
		}
	}
}
