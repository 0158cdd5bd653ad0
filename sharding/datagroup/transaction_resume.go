package datagroup

import (
	"slices"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// A waiting transaction keeps its place and its age when its coordinator changes (R17).
//
// The log has the kind of the current round. A new coordinator runs that round again from its start, under the same
// number: participants with intents repeat their votes, and the Prepare for the namespace in which the transaction
// is queued joins its queue entry. The order must be the same as before. A pivot that continued as a walk, for
// example, could wait in one namespace while it has an intent in a greater one.
//
// Checkpoints keep the age and the remaining patience in the log. Otherwise each new coordinator would grant the
// whole patience again, and frequent elections could keep a free lock reserved for the whole wait.

const (
	// roundCheckpointInterval is the time between two checkpoints of a walk that waits with intents.
	roundCheckpointInterval = 5 * time.Second
	// unrecordedAgeDivisor makes the checkpoints of all other rounds ever rarer: one is due when the log lacks a
	// quarter of the age.
	unrecordedAgeDivisor = 4
)

// planFromLog returns the plan for the round that the log has for a transaction.
func (c *coordinator) planFromLog(t *lease.Transaction) roundPlan {
	return roundPlan{
		round: t.Round.Kind, pivotNamespace: t.Round.PivotNamespace, patience: t.Round.Patience,
		transactionBegan: c.leader.now, inheritedAge: t.Round.Age,
	}
}

// age returns for how long the request has waited, also under earlier coordinators.
func (p *roundPlan) age(now time.Duration) time.Duration {
	return p.inheritedAge + now - p.transactionBegan
}

// resumeRound continues a pending transaction of an earlier coordinator, or restarts it if its order is unknown.
func (c *coordinator) resumeRound(t *lease.Transaction) {
	plan := c.planFromLog(t)
	switch {
	case t.MayWaitForLocks && c.inOneNamespace(t): // it has no order to keep, and no intents while it waits
		plan.round = roundWalk
		c.startRound(t.ID, plan)
	case t.MayWaitForLocks && plan.round != roundAtOnce:
		plan.mayHaveUnknownIntents = true
		c.startRound(t.ID, plan)
	default:
		attempt := &transactionAttempt{roundPlan: plan, leader: c.leader, transaction: t}
		c.transactionAttempts[t.ID] = attempt
		next := roundPlan{round: roundAtOnce}
		if t.MayWaitForLocks {
			next.round = roundWalk
		}
		attempt.proposeRestart(next)
	}
}

// probeNamespace tries the first namespace of a resumed round without queueing, which leaves a queue entry in place.
//
// A round waits without a time limit only while it has no intents. The new coordinator does not know whether it has
// any, and silence after a queueing Prepare would not tell: the Prepare may be queued, or its group may be down. A
// refusal of the probe proves that the round has not passed this namespace. Without a response, it restarts.
func (attempt *transactionAttempt) probeNamespace(p *participantNamespace) {
	attempt.probedParticipant = p
	attempt.sendPrepare(p, 0, false)
}

// remainingPatience returns for how long the round may still wait with intents.
func (attempt *transactionAttempt) remainingPatience(now time.Duration) time.Duration {
	if attempt.reservedAt == 0 {
		return attempt.patience
	}
	return max(0, attempt.reservedAt+attempt.patience-now)
}

// checkpointDueAt returns when the times of the round should be written next, or 0 if they need not be. All results
// are multiples of the interval, so that many rounds share an entry and a wake-up.
func (attempt *transactionAttempt) checkpointDueAt() time.Duration {
	if attempt.deciding || attempt.round == roundAtOnce {
		return 0
	}
	var pause time.Duration
	if attempt.reservedAt == 0 {
		pause = attempt.age(attempt.checkpointedAt) / unrecordedAgeDivisor
	}
	return (attempt.checkpointedAt + pause).Truncate(roundCheckpointInterval) + roundCheckpointInterval
}

// wakeAttempts continues the transactions that have paused or waited for long enough, and proposes the checkpoints
// that are due.
func (c *coordinator) wakeAttempts() {
	now := c.leader.now
	if c.attemptWakeAt == 0 || c.attemptWakeAt > now {
		return
	}
	c.attemptWakeAt = 0
	var due []*transactionAttempt
	attempts := c.sortedAttempts()
	for _, attempt := range attempts {
		if attempt.wakeAt != 0 && attempt.wakeAt <= now {
			attempt.handleWakeup(now)
		}
		if at := attempt.checkpointDueAt(); at != 0 && at <= now {
			due = append(due, attempt)
		}
	}
	c.checkpointRounds(due)
	for _, attempt := range attempts {
		attempt.scheduleWakeup(attempt.wakeAt)
	}
}

// checkpointAllRounds writes the times of all waiting transactions, before the leadership is transferred.
func (c *coordinator) checkpointAllRounds() {
	due := slices.DeleteFunc(c.sortedAttempts(), func(attempt *transactionAttempt) bool {
		return attempt.checkpointDueAt() == 0 || c.leader.now-attempt.checkpointedAt <= maxCheckpointAge
	})
	c.checkpointRounds(due)
}

// checkpointRounds proposes the current times of rounds. A failed checkpoint is not retried: the next one replaces it.
func (c *coordinator) checkpointRounds(due []*transactionAttempt) {
	l := c.leader
	for batch := range slices.Chunk(due, checkpointBatch) {
		checkpoint := &leasepb.CheckpointTimers{}
		for _, attempt := range batch {
			attempt.checkpointedAt = l.now
			checkpoint.Rounds = append(checkpoint.Rounds, &leasepb.RoundCheckpoint{
				Transaction: attempt.transaction.ID.Message(),
				AgeMs:       attempt.age(l.now).Milliseconds(),
				PatienceMs:  attempt.remainingPatience(l.now).Milliseconds(),
			})
		}
		l.openEntries.checkpoints++
		cmd := &leasepb.Command{Op: &leasepb.Command_CheckpointTimers{CheckpointTimers: checkpoint}}
		l.proposeCommand(cmd, func(error) { l.openEntries.checkpoints-- })
	}
}

func (c *coordinator) sortedAttempts() (attempts []*transactionAttempt) {
	for _, id := range sortedTransactions(c.transactionAttempts) {
		attempts = append(attempts, c.transactionAttempts[id])
	}
	return attempts
}
