package datagroup

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// The coordinator's side of two-phase commit. The leader of a lease's home group
// coordinates the transactions of that lease. Its state lasts for one leadership: the next
// leader resumes pending transactions (transaction_resume.go) and finishes decided ones.
//
// A transaction that may wait for locks does so in rounds. Each round has its own number.
// So the intents of an earlier round belong to a transaction without a record, and are
// removed (R10, R12).
//
//   - at once: all participants prepare at the same time, and none of them waits.
//   - walk, the ordered round: the transaction queues in one namespace after the
//     other, in byte order (R17), and keeps its intents meanwhile.
//   - pivot, the back-off: if a walk has waited for too long in a namespace, the
//     transaction gives up its intents and queues in that namespace alone. After the
//     vote there, it asks all others at once. If one refuses, the next walk begins.
//
// Transactions cannot deadlock. A walk waits only in a namespace that is greater than all
// those in which it has intents, so a cycle of waiting walks is impossible. Within a
// namespace, all locks of a transaction are reserved together, in the order of arrival.
//
// Transactions do not starve either. The patience of a walk is the age of the request when the walk
// begins, so each failed walk at least doubles it, until it outlasts the queues. Time that the walk
// itself spends in queues raises the patience only up to freshWalkPatience. Otherwise each walk in a
// queue would reserve the lock for as long as all before it together, and a client behind twenty of them
// would wait for a day.
const (
	// minWalkPatience is the minimum time for which a walk with intents may wait in a namespace.
	minWalkPatience = 100 * time.Millisecond
	// freshWalkPatience is the time for which a walk with intents may wait, in all namespaces
	// together, unless the request was older than that when the walk began.
	freshWalkPatience = time.Second
	// queuedPrepareWait is the wait of a Prepare that queues. It starts no timer: the Prepare stays queued until its
	// round ends.
	queuedPrepareWait = time.Hour
	// queuedPrepareTimeout is the time limit of such a Prepare, longer than any wait.
	queuedPrepareTimeout = 2 * 365 * 24 * time.Hour
	// participantTimeout is the time limit of all other requests to participants.
	participantTimeout = 3 * time.Second
	// blockedThreshold is the time after which a queued participant counts as blocked by
	// other lock holders.
	blockedThreshold = 50 * time.Millisecond
	// transactionRetryPause is the pause before the first retry of a failed step.
	transactionRetryPause = 100 * time.Millisecond
)

// coordinator is the part of a shardLeader for the transactions and the ended leases that
// have their home in its group.
type coordinator struct {
	leader              *shardLeader
	transactionAttempts map[lease.TransactionID]*transactionAttempt
	attemptWakeAt       time.Duration                              // when the first attempt must be woken; 0: none
	outcomePromises     map[lease.TransactionID][]*routing.Promise // requests that wait for the end of a transaction
	// delayedFinishes are the committed transactions whose Finish commands wait for a release (R45).
	delayedFinishes map[lease.ID]*delayedFinish
	// unresolvedIntents counts the unacknowledged Finish commands of committed
	// transactions. delayedTerminations are ended leases that wait for these
	// acknowledgments.
	unresolvedIntents   map[leaseInNamespace]int
	delayedTerminations map[leaseInNamespace]*leasepb.DropRemoteLease
	// terminatingLeases are the ended leases that are being dropped in other groups. The
	// requests in blockedOnTermination wait for the last acknowledgment.
	terminatingLeases    map[lease.ID]bool
	blockedOnTermination map[lease.ID][]*blockedRequest
	// postponedEmptyReports are reports of other groups that a lease has no locks left in a
	// namespace. They arrived while the lease was asking for another lock there, and are
	// proposed after that transaction (R11).
	postponedEmptyReports map[lease.ID][]lease.EmptyRemoteLease
	// resolvedIntentsAcks and terminationAcks are acknowledgments that are not yet in the log.
	resolvedIntentsAcks []*leasepb.FinishedAck
	terminationAcks     []*leasepb.RemoteLeaseDroppedAck
	backlogs            map[consensus.GroupID]*backlog
}

func newCoordinator() coordinator {
	return coordinator{
		transactionAttempts: make(map[lease.TransactionID]*transactionAttempt), outcomePromises: make(map[lease.TransactionID][]*routing.Promise),
		unresolvedIntents: make(map[leaseInNamespace]int), delayedTerminations: make(map[leaseInNamespace]*leasepb.DropRemoteLease),
		terminatingLeases: make(map[lease.ID]bool), blockedOnTermination: make(map[lease.ID][]*blockedRequest),
		postponedEmptyReports: make(map[lease.ID][]lease.EmptyRemoteLease),
		delayedFinishes:       make(map[lease.ID]*delayedFinish),
		backlogs:              make(map[consensus.GroupID]*backlog),
	}
}

// The ways in which a transaction asks for its locks.
const (
	roundAtOnce = leasepb.RoundKind_ROUND_AT_ONCE
	roundWalk   = leasepb.RoundKind_ROUND_WALK
	roundPivot  = leasepb.RoundKind_ROUND_PIVOT
)

// roundPlan is the part of a transaction's state that its next round needs.
type roundPlan struct {
	round            leasepb.RoundKind
	pivotNamespace   string              // in which a pivot queues
	patience         time.Duration       // for how long a walk may wait with intents
	transactionBegan time.Duration       // when this coordinator took over the request
	inheritedAge     time.Duration       // of the request at that time
	heldByOthers     bool                // another lease held a wanted lock, or was ahead in its queue
	blockingLocks    []*leasepb.LockView // as of the last refusal
	failures         int                 // calls of retryOrAbort in all rounds
	// mayHaveUnknownIntents is set for a round of an earlier coordinator, until its first Prepare is sent.
	mayHaveUnknownIntents bool
}

// transactionAttempt is one round of a pending transaction.
type transactionAttempt struct {
	roundPlan
	leader            *shardLeader
	transaction       *lease.Transaction
	participants      []*participantNamespace // by namespace
	queuedSince       time.Duration
	queuedParticipant *participantNamespace // in which a walk or a pivot queues
	probedParticipant *participantNamespace // see probeNamespace
	checkpointedAt    time.Duration         // when the log last got the times of the round
	wakeAt            time.Duration
	restartPlan       *roundPlan // for a restart that is proposed
	deciding          bool
	early             *earlyRound // nil once the transaction has a record

	proposedVerdict leasepb.Verdict // the decision that is proposed
	decidedAt       time.Duration   // when it was proposed

	reservedAt time.Duration // when a walk began to wait with intents; 0: it does not
	backOffAt  time.Duration // when it gives them up, unless queuedParticipant votes; 0: it has none
}

// participantNamespace is a participant of a transaction.
type participantNamespace struct {
	namespace   string
	locks       []*leasepb.LockRequest
	votes       []*leasepb.PreparedLock // with the owner and time of grants from before the transaction
	openPrepare *outgoing
	inHomeGroup bool
}

func (c *coordinator) startRound(id lease.TransactionID, p roundPlan) {
	t := c.leader.shard.State.Transaction(id)
	if t == nil || t.Committed {
		return
	}
	attempt := c.addAttempt(t, p)
	isBlockedAtHome := func(p *participantNamespace) bool { return p.inHomeGroup && !p.hasVoted() }
	if attempt.round == roundAtOnce && slices.ContainsFunc(attempt.participants, isBlockedAtHome) {
		attempt.round = roundWalk // a lock of this group is blocked already
	}
	attempt.advanceRound(c.leader.now)
}

// addAttempt registers a round that has sent nothing yet.
func (c *coordinator) addAttempt(t *lease.Transaction, p roundPlan) *transactionAttempt {
	attempt := &transactionAttempt{roundPlan: p, leader: c.leader, transaction: t, checkpointedAt: c.leader.now}
	for i, r := range t.Locks {
		at := slices.IndexFunc(attempt.participants, func(p *participantNamespace) bool {
			return p.namespace == r.Namespace
		})
		if at < 0 {
			at = len(attempt.participants)
			attempt.participants = append(attempt.participants, &participantNamespace{
				namespace: r.Namespace, inHomeGroup: t.IsLocal[i],
			})
		}
		attempt.participants[at].locks = append(attempt.participants[at].locks, r)
	}
	slices.SortFunc(attempt.participants, func(a, b *participantNamespace) int {
		return strings.Compare(a.namespace, b.namespace)
	})
	attempt.addHomeVotes()
	c.transactionAttempts[t.ID] = attempt
	return attempt
}

// addHomeVotes counts the intents that the transaction has in this group as votes.
func (attempt *transactionAttempt) addHomeVotes() {
	for i, r := range attempt.transaction.Locks {
		if token := attempt.transaction.Tokens[i]; token != 0 {
			p := attempt.participant(r.Namespace)
			p.votes = append(p.votes, &leasepb.PreparedLock{Namespace: r.Namespace, Lock: r.Lock, Token: token})
		}
	}
}

// participant returns the participant for one of the transaction's namespaces.
func (attempt *transactionAttempt) participant(namespace string) *participantNamespace {
	isNamed := func(p *participantNamespace) bool { return p.namespace == namespace }
	return attempt.participants[slices.IndexFunc(attempt.participants, isNamed)]
}

// votes returns the votes of all participants.
func (attempt *transactionAttempt) votes() (votes []*leasepb.PreparedLock) {
	for _, p := range attempt.participants {
		votes = append(votes, p.votes...)
	}
	return votes
}

// mayWaitForLocks tells whether the transaction may wait for locks that others hold. A
// further attempt that joins the transaction can change that.
func (attempt *transactionAttempt) mayWaitForLocks() bool {
	t := attempt.leader.shard.State.Transaction(attempt.transaction.ID)
	return t != nil && t.MayWaitForLocks
}

func (p *participantNamespace) hasVoted() bool { return len(p.votes) == len(p.locks) }

func (p *participantNamespace) setVotes(grants []*leasepb.Grant) {
	p.votes = nil
	for _, g := range grants {
		v := &leasepb.PreparedLock{Namespace: g.Namespace, Lock: g.Lock, Token: g.Token, Slots: g.Slots}
		if g.AtUnixMs != 0 {
			v.Owner, v.AtUnixMs = g.Owner, g.AtUnixMs
		}
		p.votes = append(p.votes, v)
	}
}

// advanceRound sends the next Prepare commands, or proposes the commit if all participants have voted.
func (attempt *transactionAttempt) advanceRound(now time.Duration) {
	if attempt.deciding {
		return
	}
	open := func(p *participantNamespace) bool { return !p.hasVoted() }
	if !slices.ContainsFunc(attempt.participants, open) {
		attempt.proposeCommit()
		return
	}
	switch attempt.round {
	case roundWalk:
		attempt.queueInNamespace(now, attempt.participants[slices.IndexFunc(attempt.participants, open)])
		return
	case roundPivot:
		if pivot := attempt.participant(attempt.pivotNamespace); !pivot.hasVoted() {
			attempt.queueInNamespace(now, pivot)
			return
		}
	}
	attempt.queuedParticipant, attempt.wakeAt, attempt.mayHaveUnknownIntents = nil, 0, false
	for _, p := range attempt.participants {
		if !p.hasVoted() && p.openPrepare == nil {
			attempt.sendPrepare(p, 0, false)
		}
	}
}

// mayBeGranted tells, when the wait of a request is over, whether the transaction may still
// be granted soon. A wait limits the time for which other holders block the request, and
// not the time of the messages.
func (attempt *transactionAttempt) mayBeGranted(now, wait time.Duration) bool {
	if now >= attempt.transactionBegan+wait+routing.LeaderTimeout {
		return false
	}
	switch {
	case attempt.deciding && attempt.restartPlan == nil:
		return true
	case attempt.heldByOthers:
		return false
	case attempt.deciding:
		return true // blocked only by other transactions, which end soon
	case attempt.queuedParticipant != nil:
		return now < attempt.queuedSince+attempt.leader.shard.requests.ScaleTimeout(blockedThreshold)
	}
	return attempt.wakeAt == 0 // otherwise it pauses after a failure
}

// queueInNamespace sends a Prepare that waits. If the transaction may not wait for locks,
// the Prepare only waits for the end of other transactions.
func (attempt *transactionAttempt) queueInNamespace(now time.Duration, p *participantNamespace) {
	if attempt.queuedParticipant == p {
		return
	}
	waitsWithIntents := attempt.round == roundWalk &&
		slices.ContainsFunc(attempt.participants, (*participantNamespace).hasVoted)
	mustProbe := attempt.mayHaveUnknownIntents && !waitsWithIntents
	attempt.mayHaveUnknownIntents = false
	if mustProbe {
		attempt.probeNamespace(p)
		return
	}
	attempt.queuedParticipant, attempt.queuedSince, attempt.backOffAt = p, now, 0
	if waitsWithIntents {
		if attempt.reservedAt == 0 {
			attempt.reservedAt = now
		}
		inAll := max(attempt.patience, attempt.leader.shard.requests.ScaleTimeout(freshWalkPatience))
		attempt.backOffAt = min(attempt.reservedAt+inAll, now+max(minWalkPatience, attempt.age(now)))
	}
	attempt.sendQueuedPrepare()
}

// sendQueuedPrepare sends the Prepare for queuedParticipant, or repeats it.
func (attempt *transactionAttempt) sendQueuedPrepare() {
	attempt.scheduleWakeup(attempt.backOffAt)
	var queueWait time.Duration
	if attempt.mayWaitForLocks() {
		queueWait = queuedPrepareWait
	}
	attempt.sendPrepare(attempt.queuedParticipant, queueWait, true)
}

// sendPrepare sends a Prepare to a participant. It may wait in the queue for queueWait, and
// with waitForIntents also for the outcome of other transactions. If it does not queue and gets no
// response within participantTimeout, the participant counts as unreachable.
func (attempt *transactionAttempt) sendPrepare(p *participantNamespace, queueWait time.Duration, waitForIntents bool) {
	l := attempt.leader
	cmd := &leasepb.Command{AtUnixMs: l.shard.requests.WallClock().UnixMilli(), Op: &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{
		Transaction: attempt.transaction.ID.Message(), WaitForIntents: waitForIntents,
		LeaseStays:  !attempt.transaction.OneShot,
		LeaseIsLong: attempt.transaction.LeaseIsLong, HoldMs: attempt.transaction.HoldMs,
		Acquire: &leasepb.Acquire{
			Lease: attempt.transaction.Lease[:], Locks: p.locks, WaitMs: queueWait.Milliseconds(),
			Attempt: l.shard.requests.NewAttempt(),
			Owner:   attempt.transaction.Owner, OwnerOfLease: attempt.transaction.OwnerOfLease,
			Metadata:   attempt.transaction.Metadata,
			NamesOwner: attempt.transaction.NamesOwner,
		},
	}}}
	if attempt.early != nil { // the participant may not have raised its format yet
		cmd.Format = attempt.early.command.Format
	}
	if attempt.transaction.HoldMs > 0 { // a participant that lags would ignore it
		cmd.Format = max(cmd.Format, lease.HoldFormat)
	}
	l.shard.requests.AddQuotas(cmd)
	began, timeout := l.now, participantTimeout
	if queueWait > 0 {
		timeout = queuedPrepareTimeout
	}
	onVote := func(now time.Duration, answer *leasepb.Result, _ error) {
		p.openPrepare = nil
		l.observePhase(phasePrepare, now-began)
		if answer != nil {
			l.transactionWindow.noteVote(p.namespace)
		}
		if l.coordinator.transactionAttempts[attempt.transaction.ID] != attempt || attempt.deciding {
			return
		}
		if attempt.early != nil {
			attempt.handleEarlyVote(p, answer)
			return
		}
		attempt.handleVote(now, p, answer)
	}
	p.openPrepare = l.sendMessage(lease.HashNamespace(p.namespace), routing.Message{Command: cmd}, timeout, onVote)
	if !waitForIntents {
		l.transactionWindow.notePrepare(p.openPrepare, p.namespace)
	}
}

// handleVote handles a participant's answer, or nil if it did not reply in time.
func (attempt *transactionAttempt) handleVote(now time.Duration, p *participantNamespace, r *leasepb.Result) {
	if r == nil {
		attempt.retryPrepare(now, p)
		return
	}
	switch r.Code {
	case leasepb.Code_OK:
		p.setVotes(r.Grants)
		if !p.hasVoted() {
			attempt.retryOrAbort(now)
			return
		}
		attempt.probedParticipant = nil
		if attempt.queuedParticipant == p {
			attempt.queuedParticipant = nil
		}
		attempt.advanceRound(now)
	case leasepb.Code_LOCK_HELD:
		attempt.heldByOthers, attempt.blockingLocks = true, r.BlockingLocks
		attempt.handleRefusal(now, p, attempt.mayWaitForLocks())
	case leasepb.Code_RESERVED:
		if len(r.BlockingLocks) > 0 {
			attempt.blockingLocks = r.BlockingLocks
		}
		attempt.handleRefusal(now, p, attempt.mayWaitForLocks() || attempt.round != roundWalk)
	case leasepb.Code_LEASE_NOT_FOUND, leasepb.Code_DROPPED:
		attempt.retryOrAbort(now)
	default:
		attempt.proposeDecision(&leasepb.Decide{
			Verdict: leasepb.Verdict_VERDICT_ABORT, Code: r.Code, Detail: r.Detail,
		}, nil)
	}
}

// handleRefusal continues with an ordered round, or aborts the transaction.
func (attempt *transactionAttempt) handleRefusal(now time.Duration, p *participantNamespace, again bool) {
	switch {
	case !again:
		var refs []*leasepb.LockRef
		for _, v := range attempt.blockingLocks {
			refs = append(refs, &leasepb.LockRef{Namespace: v.Namespace, Lock: v.Lock})
		}
		attempt.proposeDecision(&leasepb.Decide{Verdict: leasepb.Verdict_VERDICT_ABORT, Code: leasepb.Code_LOCK_HELD,
			BlockedBy: refs, TryLocksOnly: true,
			Detail: "others hold the lock or came first; try again later, or ask with a longer wait"}, nil)
	case attempt.probedParticipant == p:
		attempt.probedParticipant = nil
		attempt.advanceRound(now)
	case attempt.queuedParticipant == p && attempt.mayWaitForLocks():
		// The Prepare was cancelled, or replaced by a late one.
		attempt.retryPrepare(now, p)
	default:
		attempt.proposeRestart(roundPlan{round: roundWalk})
	}
}

// retryPrepare handles a Prepare that ended without a vote. One that queues is repeated in the same round, because a
// new round would lose the place that it may still have in the queue.
func (attempt *transactionAttempt) retryPrepare(now time.Duration, p *participantNamespace) {
	if attempt.queuedParticipant != p || !attempt.mayWaitForLocks() {
		attempt.retryOrAbort(now)
		return
	}
	attempt.scheduleWakeup(consensus.EarlierTime(attempt.backOffAt, now+transactionRetryPause))
}

// retryOrAbort ends a round that cannot succeed. A transaction that may wait begins another after a pause.
func (attempt *transactionAttempt) retryOrAbort(now time.Duration) {
	if !attempt.mayWaitForLocks() {
		attempt.proposeDecision(&leasepb.Decide{
			Verdict: leasepb.Verdict_VERDICT_ABORT, Code: leasepb.Code_UNAVAILABLE, TryLocksOnly: true,
			Detail: "a group does not answer; try again",
		}, nil)
		return
	}
	attempt.queuedParticipant = nil
	attempt.scheduleWakeup(now + retryPause(attempt.failures))
	attempt.failures++
}

// scheduleWakeup sets the time of handleWakeup, 0 for never. The coordinator also wakes for the next checkpoint.
func (attempt *transactionAttempt) scheduleWakeup(at time.Duration) {
	attempt.wakeAt = at
	c := &attempt.leader.coordinator
	c.attemptWakeAt = consensus.EarlierTime(c.attemptWakeAt, consensus.EarlierTime(at, attempt.checkpointDueAt()))
}

// handleWakeup continues the transaction: its pause is over, or it has waited in a queue
// with intents for too long.
func (attempt *transactionAttempt) handleWakeup(now time.Duration) {
	attempt.wakeAt = 0
	if attempt.early != nil {
		attempt.proposeAcquire(nil)
		return
	}
	if attempt.queuedParticipant == nil {
		attempt.proposeRestart(roundPlan{round: roundWalk})
		return
	}
	if attempt.backOffAt == 0 || now < attempt.backOffAt {
		attempt.sendQueuedPrepare()
		return
	}
	attempt.heldByOthers = true
	attempt.proposeRestart(roundPlan{round: roundPivot, pivotNamespace: attempt.queuedParticipant.namespace})
}

func (attempt *transactionAttempt) proposeRestart(p roundPlan) {
	p.transactionBegan = attempt.transactionBegan
	p.heldByOthers, p.blockingLocks = attempt.heldByOthers, attempt.blockingLocks
	p.failures = attempt.failures
	age := attempt.age(attempt.leader.now)
	p.inheritedAge, p.patience = attempt.inheritedAge, age
	next := lease.Round{Kind: p.round, PivotNamespace: p.pivotNamespace, Age: age, Patience: age}
	attempt.proposeDecision(&leasepb.Decide{Verdict: leasepb.Verdict_VERDICT_RESTART, NextRound: next.Message()}, &p)
}

func (attempt *transactionAttempt) proposeCommit() {
	l := attempt.leader
	if l.groupBackup.postponeIfHeld(func() {
		if l.coordinator.transactionAttempts[attempt.transaction.ID] == attempt {
			attempt.advanceRound(l.now)
		}
	}) {
		attempt.wakeAt = 0 // all locks are reserved: no restart now
		return
	}
	attempt.proposeDecision(&leasepb.Decide{Verdict: leasepb.Verdict_VERDICT_COMMIT, Locks: attempt.votes()}, nil)
}

// proposeWithdrawal aborts the transaction for a release that has met one of its intents.
func (attempt *transactionAttempt) proposeWithdrawal() {
	abort := &leasepb.Decide{Verdict: leasepb.Verdict_VERDICT_ABORT, Code: leasepb.Code_LOCK_HELD, Detail: WithdrawnDetail}
	attempt.proposeDecision(abort, nil)
}

// proposeDecision proposes a decision, again if that fails, until it is applied.
func (attempt *transactionAttempt) proposeDecision(cmd *leasepb.Decide, next *roundPlan) {
	l := attempt.leader
	attempt.deciding, attempt.restartPlan, attempt.proposedVerdict = true, next, cmd.Verdict
	attempt.wakeAt, attempt.decidedAt = 0, l.now
	cmd.Transaction = attempt.transaction.ID.Message()
	l.proposeCommand(&leasepb.Command{Op: &leasepb.Command_Decide{Decide: cmd}}, func(err error) {
		switch {
		case l.coordinator.transactionAttempts[attempt.transaction.ID] != attempt:
		case err == nil: // refused: the votes were not those of this round
			attempt.deciding = false
			attempt.retryOrAbort(l.now)
		case routing.CertainlyNotDone(err):
			l.scheduleTask(transactionRetryPause, func() {
				if l.coordinator.transactionAttempts[attempt.transaction.ID] == attempt {
					attempt.proposeDecision(cmd, next)
				}
			})
		}
	})
}

// endAttempts deletes the attempts of transactions that have ended, removes the intents of
// aborted ones, and answers the requests that waited for the outcome.
func (c *coordinator) endAttempts(ids []lease.TransactionID) {
	for _, n := range ids {
		attempt := c.transactionAttempts[n]
		if attempt == nil {
			continue
		}
		delete(c.transactionAttempts, n)
		for _, p := range attempt.participants {
			p.openPrepare.recall()
		}
		t := c.leader.shard.State.Transaction(n)
		if t == nil {
			for _, p := range attempt.participants {
				if !p.inHomeGroup && (p.hasVoted() || p.openPrepare != nil) {
					c.sendResolveIntents(attempt.transaction, p.namespace,
						func(time.Duration, *leasepb.Result, error) {})
				}
			}
		}
		for _, w := range c.outcomePromises[n] {
			w.Settle(c.transactionOutcome(t), nil)
		}
		delete(c.outcomePromises, n)
		c.departNow(attempt.transaction.Lease)
	}
}

// departEarly stores the reports of unused namespaces that had no effect, because the lease
// was asking for a lock there.
func (c *coordinator) departEarly(cmd *leasepb.RemoteLeasesEmpty) {
	for _, m := range cmd.GetLeases() {
		d := lease.EmptyRemoteLease{Lease: lease.IDFromBytes(m.Lease), Namespace: m.Namespace, DecisionNumber: m.DecisionNumber}
		_, isAsking := c.leader.shard.State.Listed(d)
		if isAsking && !slices.Contains(c.postponedEmptyReports[d.Lease], d) {
			c.postponedEmptyReports[d.Lease] = append(c.postponedEmptyReports[d.Lease], d)
		}
	}
}

// departNow proposes the stored reports of a lease for the namespaces in which it asks for
// no lock now. A lost report has no consequence but a longer list: the namespace stays
// listed until it is trimmed (lease_trim.go).
func (c *coordinator) departNow(of lease.ID) {
	cmd := &leasepb.RemoteLeasesEmpty{}
	c.postponedEmptyReports[of] = slices.DeleteFunc(c.postponedEmptyReports[of], func(d lease.EmptyRemoteLease) bool {
		listed, asking := c.leader.shard.State.Listed(d)
		if listed && !asking {
			cmd.Leases = append(cmd.Leases, &leasepb.EmptyRemoteLease{Lease: d.Lease[:], Namespace: d.Namespace, DecisionNumber: d.DecisionNumber})
		}
		return !listed || !asking
	})
	if len(c.postponedEmptyReports[of]) == 0 {
		delete(c.postponedEmptyReports, of)
	}
	if len(cmd.Leases) > 0 {
		c.leader.proposeCommand(&leasepb.Command{Op: &leasepb.Command_RemoteLeasesEmpty{RemoteLeasesEmpty: cmd}}, func(error) {})
	}
}

// resolveRemoteIntents sends the outcome of a committed transaction to its participants,
// until each has acknowledged it.
func (c *coordinator) resolveRemoteIntents(t *lease.Transaction) {
	for _, namespace := range t.Unacknowledged {
		c.deliverFinish(t, namespace)
	}
}

func (c *coordinator) deliverFinish(t *lease.Transaction, namespace string) {
	c.unresolvedIntents[leaseInNamespace{t.Lease, namespace}]++
	c.deliver(delivery{namespace, func(done func(error)) { c.resolveIntentsIn(t, namespace, done) }})
}

// acknowledgeFinish notes for the log that a participant has no intent of the transaction left.
func (c *coordinator) acknowledgeFinish(t *lease.Transaction, namespace string) {
	ack := &leasepb.FinishedAck{Lease: t.Lease[:], Number: t.ID.Number, Namespaces: []string{namespace}}
	c.resolvedIntentsAcks = append(c.resolvedIntentsAcks, ack)
}

// leaseInNamespace identifies the locks of a lease in a namespace of another group.
type leaseInNamespace struct {
	lease     lease.ID
	namespace string
}

func (c *coordinator) resolveIntentsIn(t *lease.Transaction, namespace string, done func(error)) {
	began := c.leader.now
	c.sendResolveIntents(t, namespace, func(now time.Duration, _ *leasepb.Result, err error) {
		if err == nil {
			c.leader.observePhase(phaseFinish, now-began)
			c.noteIntentsResolved(leaseInNamespace{t.Lease, namespace})
			c.acknowledgeFinish(t, namespace)
		}
		done(err)
	})
}

// noteIntentsResolved counts an acknowledged Finish command, and then starts a termination
// that waited for it.
func (c *coordinator) noteIntentsResolved(in leaseInNamespace) {
	if c.unresolvedIntents[in]--; c.unresolvedIntents[in] > 0 {
		return
	}
	delete(c.unresolvedIntents, in)
	if drop := c.delayedTerminations[in]; drop != nil {
		delete(c.delayedTerminations, in)
		c.terminateRemoteLease(drop)
	}
}

func (c *coordinator) sendResolveIntents(t *lease.Transaction, namespace string, heard func(now time.Duration, answer *leasepb.Result, err error)) {
	cmd := finishCommand(t.ID, t.Lease, namespace, c.transactionOutcome(t))
	cmd.AtUnixMs = c.leader.shard.requests.WallClock().UnixMilli()
	c.leader.sendMessage(lease.HashNamespace(namespace), routing.Message{Command: cmd}, participantTimeout, heard)
}

// terminateRemoteLeases removes the locks of an ended lease in other groups, until each
// namespace has acknowledged that (R22). If a Finish command is on its way to a namespace,
// the Drop command waits for it: the participant would remove an intent without reporting
// it as a released lock, and without starting its minimum hold (R52).
func (c *coordinator) terminateRemoteLeases(id lease.ID) {
	if c.terminatingLeases[id] {
		return
	}
	c.sendDelayedFinish(id)
	for _, drop := range c.leader.shard.State.DropCommands(id) {
		c.terminatingLeases[id] = true
		if in := (leaseInNamespace{id, drop.Namespace}); c.unresolvedIntents[in] > 0 {
			c.delayedTerminations[in] = drop
			continue
		}
		c.terminateRemoteLease(drop)
	}
}

func (c *coordinator) terminateRemoteLease(drop *leasepb.DropRemoteLease) {
	c.deliver(delivery{drop.Namespace, func(done func(error)) { c.sendDrop(drop, done) }})
}

func (c *coordinator) sendDrop(drop *leasepb.DropRemoteLease, done func(error)) {
	if c.leader.groupBackup.postponeIfHeld(func() { c.sendDrop(drop, done) }) {
		return
	}
	cmd := &leasepb.Command{AtUnixMs: c.leader.shard.requests.WallClock().UnixMilli(), Op: &leasepb.Command_DropRemoteLease{DropRemoteLease: drop}}
	c.leader.sendMessage(lease.HashNamespace(drop.Namespace), routing.Message{Command: cmd}, participantTimeout, func(now time.Duration, r *leasepb.Result, err error) {
		if err == nil {
			acks := splitTerminationAck(lease.IDFromBytes(drop.Lease), drop.Namespace, r.Released)
			c.terminationAcks = append(c.terminationAcks, acks...)
		}
		done(err)
	})
}

// Limits for an entry with acknowledgments.
const (
	maxAcksPerEntry     = 1000
	maxReleasedPerEntry = 1000
)

// proposeAcks proposes the collected acknowledgments of participants, in as few entries as possible.
func (c *coordinator) proposeAcks() {
	if c.leader.groupBackup.holdsCommits {
		return
	}
	for acks := range slices.Chunk(c.resolvedIntentsAcks, maxAcksPerEntry) {
		c.leader.proposeCommand(&leasepb.Command{Op: &leasepb.Command_Finished{Finished: &leasepb.Finished{Acks: acks}}}, func(err error) {
			if routing.CertainlyNotDone(err) {
				c.leader.scheduleTask(transactionRetryPause, func() { c.resolvedIntentsAcks = append(c.resolvedIntentsAcks, acks...) })
			}
		})
	}
	c.resolvedIntentsAcks = nil
	for len(c.terminationAcks) > 0 {
		var acks []*leasepb.RemoteLeaseDroppedAck
		released := 0
		for len(c.terminationAcks) > 0 && len(acks) < maxAcksPerEntry && (released == 0 || released+len(c.terminationAcks[0].Released) <= maxReleasedPerEntry) {
			released += len(c.terminationAcks[0].Released)
			acks, c.terminationAcks = append(acks, c.terminationAcks[0]), c.terminationAcks[1:]
		}
		c.leader.proposeCommand(&leasepb.Command{Op: &leasepb.Command_RemoteLeasesDropped{RemoteLeasesDropped: &leasepb.RemoteLeasesDropped{Acks: acks}}}, func(err error) {
			if routing.CertainlyNotDone(err) {
				c.leader.scheduleTask(transactionRetryPause, func() { c.terminationAcks = append(c.terminationAcks, acks...) })
			}
		})
	}
}

// splitTerminationAck returns the acknowledgment of a Drop command, in parts that fit into
// an entry. The released grants have only the fields that an answer shows.
func splitTerminationAck(id lease.ID, namespace string, released []*leasepb.Grant) (acks []*leasepb.RemoteLeaseDroppedAck) {
	for first := true; first || len(released) > 0; first = false {
		ack := &leasepb.RemoteLeaseDroppedAck{Lease: id[:], Namespace: namespace}
		n := min(maxReleasedPerEntry, len(released))
		for _, g := range released[:n] {
			ack.Released = append(ack.Released, &leasepb.Grant{Namespace: g.Namespace, Lock: g.Lock, Mode: g.Mode, Permits: g.Permits, Token: g.Token, Lease: g.Lease})
		}
		released = released[n:]
		ack.More = len(released) > 0
		acks = append(acks, ack)
	}
	return acks
}

// followTransactions updates transactions and ended leases after an entry.
func (c *coordinator) followTransactions(cmd *leasepb.Command, o *lease.Outcome) {
	var next *roundPlan
	if op := cmd.GetDecide(); op != nil {
		n := lease.TransactionIDOf(op.Transaction)
		if attempt := c.transactionAttempts[n]; attempt != nil {
			next = attempt.restartPlan
			c.leader.observePhase(phaseDecide, c.leader.now-attempt.decidedAt)
		}
		if o.Result.Code == leasepb.Code_OK {
			c.leader.shard.Metrics.decisionCounts[op.Verdict].Add(1)
		}
		if t := c.leader.shard.State.Transaction(n); op.Verdict == leasepb.Verdict_VERDICT_COMMIT && o.Result.Code == leasepb.Code_OK && t != nil {
			defer c.resolveRemoteIntents(t)
		}
	}
	if a := cmd.GetAcquire(); a.GetEarlyRound() != nil {
		c.followEarlyRound(lease.EarlyTransactionID(a))
	}
	if release := cmd.GetRelease(); release != nil && len(o.Result.Released) > 0 {
		c.noteRelease(lease.IDFromBytes(release.Lease))
	}
	c.departEarly(cmd.GetRemoteLeasesEmpty())
	c.endAttempts(o.DecidedTransactions)
	for _, n := range o.TransactionsToCoordinate {
		if next != nil {
			c.startRound(n, *next)
		} else if t := c.leader.shard.State.Transaction(n); t != nil && c.transactionAttempts[n] == nil {
			c.startRound(n, c.planFromLog(t))
		}
	}
	for _, id := range o.EndedLeases {
		c.terminateRemoteLeases(id)
	}
	for _, e := range o.FullyReleasedLeases {
		delete(c.terminatingLeases, e.Lease)
		for _, blocked := range c.blockedOnTermination[e.Lease] {
			blocked.promise.Settle(proto.CloneOf(e.Result), nil)
		}
		delete(c.blockedOnTermination, e.Lease)
	}
}

func (c *coordinator) inOneNamespace(t *lease.Transaction) bool {
	return !t.IsLocal[0] && !slices.ContainsFunc(t.Locks, func(r *leasepb.LockRequest) bool { return r.Namespace != t.Locks[0].Namespace })
}

// resumeTransactions continues the transactions and ended leases of an earlier leader, or
// of the group that had them before a move. It selects them by the home hash. Decided
// transactions are finished, and pending ones resumed.
func (c *coordinator) resumeTransactions(of func(hash uint64) bool) {
	for n := range c.leader.shard.State.Transactions {
		t := c.leader.shard.State.Transaction(n)
		switch {
		case !of(t.ID.HomeHash) || c.transactionAttempts[n] != nil:
		case t.Committed:
			c.resolveRemoteIntents(t)
		default:
			c.resumeRound(t)
		}
	}
	for id := range c.leader.shard.State.EndedLeases {
		if of(id.HomeHash()) {
			c.terminateRemoteLeases(id)
		}
	}
}
