package datagroup

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidwall/btree"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// The participant's side of two-phase commit. The leader of a group resolves the intents of
// transactions that have their home in another group. It queries the home group for the status
// of a transaction as soon as a request meets an intent (R4), and otherwise after a while (R12).
const (
	// statusQueryDelay is the time after which the home group is asked about an intent that
	// has blocked no request.
	statusQueryDelay = 300 * time.Millisecond
	// resolverGranularity is the maximum delay of a resolver. Resolvers that are due within
	// it are handled together, so that many of them need no more wake-ups than a few.
	resolverGranularity = 20 * time.Millisecond
	// queuedQueryInterval is the time between two status queries for a queued Prepare.
	queuedQueryInterval = 2 * time.Second
	// maxVoteDelay is the maximum delay of the vote on a Prepare that does not wait for
	// locks, while another transaction blocks it. The vote must arrive before
	// participantTimeout.
	maxVoteDelay = time.Second
)

// participant is the part of a shardLeader for the intents of remote transactions, and for
// the requests that these intents block.
type participant struct {
	leader          *shardLeader
	intentResolvers map[lease.TransactionID]*intentResolver
	// resolversByLease are the resolvers of each lease. dueResolvers are ordered by resolveAt.
	resolversByLease       map[lease.ID][]*intentResolver
	dueResolvers           *btree.BTreeG[*intentResolver]
	nextResolveAt          time.Duration // when resolveDueIntents runs next; 0: not scheduled
	blockedReads           []*blockedRead
	barrierWaits           barrierWaits
	unusedRemoteNamespaces []lease.EmptyRemoteLease // to be reported to the home groups
}

func newParticipant() participant {
	return participant{
		intentResolvers: make(map[lease.TransactionID]*intentResolver), resolversByLease: make(map[lease.ID][]*intentResolver),
		dueResolvers: btree.NewBTreeGOptions(func(a, b *intentResolver) bool {
			return cmp.Or(cmp.Compare(a.resolveAt, b.resolveAt), a.transactionID.Compare(b.transactionID)) < 0
		}, btree.Options{NoLocks: true}),
	}
}

// WithdrawnDetail is the reason for aborting a transaction if one of its locks was released
// in another group.
const WithdrawnDetail = lease.ReleasedDetail

// intentResolver resolves the intents and queue entries that a transaction has in this group.
type intentResolver struct {
	transactionID lease.TransactionID
	leaseID       lease.ID
	resolveAt     time.Duration // when it is handled next; 0: not scheduled
	queryStatusAt time.Duration
	queryInFlight bool
	retries       int            // of the query, since the last response "pending"
	lastPendingAt time.Duration  // when the latest query that the home group answered with "pending" was sent
	wantsAbort    bool           // a blocked request needs the transaction to be aborted
	firstSeenAt   time.Duration  // when an intent was seen first
	blockedReads  []*blockedRead // that have arrived since the last query was sent
	// blockedRequests wait for the end of the transaction.
	blockedRequests []*blockedRequest
}

// blockedRequest is a request that waits for the end of a transaction, or of a lease.
type blockedRequest struct {
	blockedSince, blockedUntil time.Duration
	promise                    *routing.Promise
	// reservedResult is the answer if the request may not wait for locks and the
	// transaction is still pending: RESERVED, with the blocking locks.
	reservedResult *leasepb.Result
	// isPrepare: the request is a Prepare, which is sent again when the transaction has
	// ended. An acquire is sent again too, but needs the blocking locks for its answer:
	// further transactions can block it until its time is over.
	isPrepare bool
}

// answerRequest answers with the reservedResult if there is one and the caller allows it, else with
// an error.
func (blocked *blockedRequest) answerRequest(mayBeResult bool, err error) {
	if blocked.reservedResult != nil && mayBeResult {
		blocked.promise.Settle(blocked.reservedResult, nil)
		return
	}
	blocked.promise.Settle(nil, err)
}

// newPromise returns a promise that fails with err if the leadership ends before it is settled.
func (l *shardLeader) newPromise(err error) *routing.Promise {
	if len(l.openPromises) == cap(l.openPromises) {
		l.openPromises = slices.DeleteFunc(l.openPromises, func(d *routing.Promise) bool { return d.IsSettled })
		l.openPromises = slices.Grow(l.openPromises, len(l.openPromises)+1) // so that the next search is far away
	}
	d := &routing.Promise{ErrLeadershipLost: err}
	l.openPromises = append(l.openPromises, d)
	return d
}

// errNotDone is the answer to a request that had no effect yet when the leadership ended.
func (l *shardLeader) errNotDone() error { return &consensus.NotLeaderError{Group: l.shard.id} }

// blockedRead is a read that met intents. It is answered when the home groups have told the
// outcomes of all these transactions, in answers to queries that were sent after the read arrived.
type blockedRead struct {
	evaluate       func(now time.Duration) (answer queryReply, met []lease.Intent)
	answer         queryReply // the result at the time of the queries
	openQueries    int        // queries without an answer
	outcomeChanged bool       // a transaction has ended, so the read must be evaluated again
	blockedUntil   time.Duration
	promise        *routing.Promise
}

// readResolved answers a read, at once or when the transactions of all intents that it met
// are resolved (R4). Transactions with their home in this group need no query, because the
// state contains their outcomes.
func (p *participant) readResolved(now time.Duration, eval func(time.Duration) (queryReply, []lease.Intent)) queryReply {
	r := &blockedRead{evaluate: eval, blockedUntil: now + routing.ResponseTimeout, promise: p.leader.newPromise(p.leader.errNotDone())}
	p.evaluateRead(now, r)
	if r.promise.IsSettled {
		return r.answer
	}
	p.blockedReads = append(p.blockedReads, r)
	p.scheduleResolving(r.blockedUntil)
	return queryReply{pending: r.promise}
}

// evaluateRead evaluates a read and queries the status of each transaction that it meets.
// If all of them are pending, the result is correct: a transaction that is pending now was
// also pending when the read was evaluated. Otherwise the read is evaluated again.
func (p *participant) evaluateRead(now time.Duration, r *blockedRead) {
	answer, met := r.evaluate(now)
	r.answer, r.openQueries, r.outcomeChanged = answer, 0, false
	queried := make(map[lease.TransactionID]bool)
	for _, x := range met {
		if queried[x.Transaction] || p.leader.shard.State.OwnsHash(x.Transaction.HomeHash) {
			continue
		}
		queried[x.Transaction] = true
		r.openQueries++
		resolver := p.ensureResolver(now, x.Transaction, x.Lease)
		resolver.blockedReads = append(resolver.blockedReads, r)
		p.queryStatus(now, resolver)
	}
	if r.openQueries == 0 {
		answer.settle(r.promise)
	}
}

// noteReadAnswer handles the status of one transaction for a read: pending after the read
// arrived, or over in this group.
func (p *participant) noteReadAnswer(now time.Duration, r *blockedRead, over bool) {
	r.outcomeChanged = r.outcomeChanged || over
	switch r.openQueries--; {
	case r.openQueries > 0 || r.promise.IsSettled:
	case r.outcomeChanged:
		p.evaluateRead(now, r)
	default:
		r.answer.settle(r.promise)
	}
}

// blockRequest lets a request wait for the end of a transaction (R4). With abort, the home
// group is asked to abort the transaction.
func (p *participant) blockRequest(
	now time.Duration, id lease.TransactionID, of lease.ID, blocked *blockedRequest, abort bool,
) *routing.Promise {
	resolver := p.ensureResolver(now, id, of)
	blocked.promise, blocked.blockedSince = p.leader.newPromise(p.leader.errNotDone()), now
	resolver.blockedRequests = append(resolver.blockedRequests, blocked)
	resolver.wantsAbort = resolver.wantsAbort || abort
	p.queryStatus(now, resolver)
	p.scheduleResolver(resolver, blocked.blockedUntil)
	return blocked.promise
}

// ensureResolver returns the resolver of a transaction, and creates it if necessary.
func (p *participant) ensureResolver(now time.Duration, id lease.TransactionID, of lease.ID) *intentResolver {
	resolver := p.intentResolvers[id]
	if resolver == nil {
		resolver = &intentResolver{
			transactionID: id, leaseID: of, firstSeenAt: now, queryStatusAt: now + statusQueryDelay,
		}
		p.intentResolvers[id] = resolver
		p.resolversByLease[of] = append(p.resolversByLease[of], resolver)
		p.scheduleResolver(resolver, resolver.queryStatusAt)
	}
	return resolver
}

func (p *participant) removeResolver(resolver *intentResolver) {
	delete(p.intentResolvers, resolver.transactionID)
	isThis := func(other *intentResolver) bool { return other == resolver }
	p.resolversByLease[resolver.leaseID] = slices.DeleteFunc(p.resolversByLease[resolver.leaseID], isThis)
	if len(p.resolversByLease[resolver.leaseID]) == 0 {
		delete(p.resolversByLease, resolver.leaseID)
	}
	p.dueResolvers.Delete(resolver)
	if len(p.intentResolvers) == 0 { // else resolveDueIntents measures the others soon
		p.leader.shard.Metrics.oldestIntent.Store(0)
	}
}

// scheduleResolver schedules a resolver for a time, unless it is scheduled earlier.
func (p *participant) scheduleResolver(resolver *intentResolver, at time.Duration) {
	if resolver.resolveAt != 0 && resolver.resolveAt <= at || p.intentResolvers[resolver.transactionID] != resolver {
		return
	}
	p.dueResolvers.Delete(resolver)
	resolver.resolveAt = max(at, 1)
	p.dueResolvers.Set(resolver)
	p.scheduleResolving(resolver.resolveAt)
}

// noteReserved records that a transaction which was queued here has intents now.
func (p *participant) noteReserved(now time.Duration, resolver *intentResolver) {
	resolver.firstSeenAt, resolver.queryStatusAt = now, min(resolver.queryStatusAt, now+statusQueryDelay)
	p.scheduleResolver(resolver, resolver.queryStatusAt)
}

func (p *participant) scheduleResolving(at time.Duration) {
	p.nextResolveAt = consensus.EarlierTime(p.nextResolveAt, at)
}

// queryStatus asks the home group for the outcome, unless a query is in flight.
func (p *participant) queryStatus(now time.Duration, resolver *intentResolver) {
	if resolver.queryInFlight || p.leader.shard.State.OwnsHash(resolver.transactionID.HomeHash) {
		return
	}
	resolver.queryInFlight = true
	readers := resolver.blockedReads
	resolver.blockedReads = nil
	q := &shardpb.TransactionQuery{
		Home: resolver.transactionID.HomeHash, Number: resolver.transactionID.Number, Abort: resolver.wantsAbort,
	}
	p.leader.shard.Metrics.statusQueries.Add(1)
	p.leader.sendMessage(resolver.transactionID.HomeHash, routing.Message{Query: q}, participantTimeout,
		func(heardAt time.Duration, answer *shardpb.TransactionOutcome, _ error) {
			resolver.queryInFlight = false
			p.handleStatus(heardAt, now, resolver, readers, answer)
		})
}

// statusQueryInterval returns the time between two status queries for a pending transaction.
func (p *participant) statusQueryInterval(resolver *intentResolver) time.Duration {
	if p.leader.shard.State.HasIntents(resolver.transactionID, resolver.leaseID) {
		return statusQueryDelay
	}
	return queuedQueryInterval
}

// handleStatus handles the home group's answer to the query that was sent at asked. The answer is
// nil if the home group did not reply. If the transaction has ended, handleStatus proposes the
// Finish commands.
func (p *participant) handleStatus(
	now, asked time.Duration, resolver *intentResolver, readers []*blockedRead, o *shardpb.TransactionOutcome,
) {
	if o.GetOutcome() == shardpb.Outcome_OUTCOME_PENDING {
		resolver.lastPendingAt, resolver.retries = asked, 0
		for _, r := range readers {
			p.noteReadAnswer(now, r, false)
		}
		resolver.queryStatusAt = now + p.statusQueryInterval(resolver)
		if len(resolver.blockedReads) > 0 || resolver.wantsAbort { // reads that arrived during the query
			p.queryStatus(now, resolver)
		}
		p.scheduleResolver(resolver, resolver.queryStatusAt)
		return
	}
	resolver.blockedReads = append(readers, resolver.blockedReads...)
	resolver.queryStatusAt = now + retryPause(resolver.retries) // in case the Finish is not applied
	resolver.retries++
	p.scheduleResolver(resolver, resolver.queryStatusAt)
	if o == nil {
		return
	}
	for _, namespace := range p.leader.shard.State.ReservedNamespaces(resolver.transactionID, resolver.leaseID) {
		p.leader.proposeCommand(finishCommand(resolver.transactionID, resolver.leaseID, namespace, o), func(error) {})
	}
	p.unblockIfSettled(now, resolver)
}

// finishCommand returns the command that carries out the outcome of a transaction in a namespace.
func finishCommand(id lease.TransactionID, of lease.ID, namespace string, o *shardpb.TransactionOutcome) *leasepb.Command {
	finish := &leasepb.Finish{
		Transaction: id.Message(), Lease: of[:], Namespace: namespace,
		Commit: o.Outcome == shardpb.Outcome_OUTCOME_COMMITTED, DecisionNumber: o.Decision, Recipients: o.Recipients,
	}
	for _, lock := range o.Locks {
		if lock.Namespace == namespace {
			finish.Locks = append(finish.Locks, lock)
		}
	}
	return &leasepb.Command{Op: &leasepb.Command_Finish{Finish: finish}}
}

// unblockIfSettled removes the resolver of a transaction without intents and queue entries
// in this group, and answers the requests that it blocked.
func (p *participant) unblockIfSettled(now time.Duration, resolver *intentResolver) {
	if len(p.leader.shard.State.ReservedNamespaces(resolver.transactionID, resolver.leaseID)) > 0 {
		return
	}
	p.removeResolver(resolver)
	for _, blocked := range resolver.blockedRequests {
		blocked.answerRequest(!blocked.isPrepare, routing.ErrSettled)
	}
	for _, r := range resolver.blockedReads {
		p.noteReadAnswer(now, r, true)
	}
}

// resolveDueIntents ends the blocked reads and requests whose time is over, and queries the home groups of the
// transactions whose status is due. It then schedules its next run.
func (p *participant) resolveDueIntents() {
	if p.nextResolveAt == 0 || p.leader.now < p.nextResolveAt {
		return
	}
	p.nextResolveAt = 0
	p.endOverdueReads()
	var due []*intentResolver
	for {
		resolver, found := p.dueResolvers.Min()
		if !found || resolver.resolveAt > p.leader.now {
			break
		}
		p.dueResolvers.Delete(resolver)
		resolver.resolveAt = 0
		due = append(due, resolver)
	}
	for _, resolver := range due {
		resolver.blockedRequests = slices.DeleteFunc(resolver.blockedRequests, func(blocked *blockedRequest) bool {
			if blocked.blockedUntil <= p.leader.now {
				// Unless the home group has confirmed that the transaction was pending after the
				// request arrived, the request fails as unavailable (R4).
				blocked.answerRequest(resolver.lastPendingAt >= blocked.blockedSince ||
					p.leader.shard.State.OwnsHash(resolver.transactionID.HomeHash), routing.ErrReserved)
				return true
			}
			p.scheduleResolver(resolver, blocked.blockedUntil)
			return false
		})
		if p.leader.shard.State.OwnsHash(resolver.transactionID.HomeHash) || resolver.queryInFlight {
			continue // the end is an entry of this group, or the answer schedules the resolver
		}
		if resolver.queryStatusAt <= p.leader.now {
			resolver.queryStatusAt = p.leader.now + p.statusQueryInterval(resolver)
			p.queryStatus(p.leader.now, resolver)
		}
		p.scheduleResolver(resolver, max(resolver.queryStatusAt, p.leader.now+resolverGranularity))
	}
	if resolver, some := p.dueResolvers.Min(); some {
		p.scheduleResolving(resolver.resolveAt)
	}
	p.leader.shard.Metrics.oldestIntent.Store(int64(p.oldestIntent()))
}

// oldestIntent returns when the oldest intent of a remote transaction was seen first, or 0.
// Queue entries do not count.
func (p *participant) oldestIntent() (oldest time.Duration) {
	for x := range p.leader.shard.State.Intents {
		if x.Token == 0 {
			break // queued Prepares come last
		}
		if resolver := p.intentResolvers[x.Transaction]; resolver != nil &&
			!p.leader.shard.State.OwnsHash(x.Transaction.HomeHash) && (oldest == 0 || resolver.firstSeenAt < oldest) {
			oldest = resolver.firstSeenAt
		}
	}
	return oldest
}

// endOverdueReads ends the reads, and the requests for the end of a lease, that have
// reached their time limit.
func (p *participant) endOverdueReads() {
	p.blockedReads = slices.DeleteFunc(p.blockedReads, func(r *blockedRead) bool {
		if !r.promise.IsSettled && r.blockedUntil <= p.leader.now {
			r.promise.Settle(nil, routing.ErrReserved)
		}
		if !r.promise.IsSettled {
			p.scheduleResolving(r.blockedUntil)
		}
		return r.promise.IsSettled
	})
	for _, id := range sortedLeases(p.leader.coordinator.blockedOnTermination) {
		p.leader.coordinator.blockedOnTermination[id] = slices.DeleteFunc(p.leader.coordinator.blockedOnTermination[id],
			func(blocked *blockedRequest) bool {
				if blocked.blockedUntil > p.leader.now {
					p.scheduleResolving(blocked.blockedUntil)
					return false
				}
				blocked.promise.Settle(nil, routing.ErrLeaderChanged)
				return true
			})
		if len(p.leader.coordinator.blockedOnTermination[id]) == 0 {
			delete(p.leader.coordinator.blockedOnTermination, id)
		}
	}
}

// trackIntents updates the resolvers after an entry. It creates one for a new intent, and
// answers the requests that are no longer blocked.
func (p *participant) trackIntents(now time.Duration, cmd *leasepb.Command, o *lease.Outcome) {
	var of lease.ID // the lease with transactions that may have ended here
	switch op := cmd.Op.(type) {
	case *leasepb.Command_Prepare:
		id, holder := lease.TransactionIDOf(op.Prepare.Transaction), lease.IDFromBytes(op.Prepare.Acquire.Lease)
		if (o.Result.Code == leasepb.Code_OK || o.Result.Code == leasepb.Code_QUEUED) && !p.leader.shard.State.OwnsHash(id.HomeHash) {
			p.ensureResolver(now, id, holder)
		}
		if len(o.AttemptResults) == 0 {
			return
		}
		of = holder // an earlier round of the transaction was in the queue
	case *leasepb.Command_Finish:
		if resolver := p.intentResolvers[lease.TransactionIDOf(op.Finish.Transaction)]; resolver != nil {
			p.unblockIfSettled(now, resolver)
		}
		return
	case *leasepb.Command_EndLostLeases:
		// The resolvers of the removed intents would query the closed group until it opens.
		p.unblockSettled(now, slices.Collect(maps.Values(p.intentResolvers)))
		return
	case *leasepb.Command_DropRemoteLease:
		of = lease.IDFromBytes(op.DropRemoteLease.Lease)
	case *leasepb.Command_Cancel:
		of = lease.IDFromBytes(op.Cancel.Lease)
	case *leasepb.Command_Release:
		of = lease.IDFromBytes(op.Release.Lease)
	default:
		if len(o.DecidedTransactions) == 0 {
			return
		}
	}
	some := slices.Clone(p.resolversByLease[of])
	for _, id := range o.DecidedTransactions {
		if resolver := p.intentResolvers[id]; resolver != nil && resolver.leaseID != of {
			some = append(some, resolver)
		}
	}
	p.unblockSettled(now, some)
}

// unblockSettled calls unblockIfSettled for resolvers, ordered by transaction.
func (p *participant) unblockSettled(now time.Duration, some []*intentResolver) {
	slices.SortFunc(some, func(a, b *intentResolver) int { return a.transactionID.Compare(b.transactionID) })
	for _, resolver := range some {
		p.unblockIfSettled(now, resolver)
	}
}

// answerStatusQuery returns the outcome of a transaction that has its home in this group
// (R12). Like every query it needs a confirmed leader, so the state contains every outcome
// that a client was told.
func (c *coordinator) answerStatusQuery(q *shardpb.TransactionQuery) queryReply {
	if !c.leader.shard.State.OwnsHash(q.Home) {
		return queryReply{err: lease.ErrWrongGroup}
	}
	id := lease.TransactionID{HomeHash: q.Home, Number: q.Number}
	t, attempt := c.leader.shard.State.Transaction(id), c.transactionAttempts[id]
	switch {
	case attempt != nil && attempt.early != nil: // it has no record yet, and can still commit (R44)
		if q.Abort {
			attempt.proposeAcquire(nil) // continueEarlyRound aborts it
		}
	case t == nil || t.Committed:
		return queryReply{message: c.transactionOutcome(t)}
	case attempt == nil: // no attempt coordinates it
		c.leader.proposeCommand(&leasepb.Command{Op: &leasepb.Command_Decide{Decide: &leasepb.Decide{
			Transaction: t.ID.Message(), Verdict: leasepb.Verdict_VERDICT_ABORT,
		}}}, func(error) {})
	case q.Abort && !attempt.deciding:
		attempt.proposeWithdrawal()
	}
	if !q.Abort {
		return queryReply{message: &shardpb.TransactionOutcome{Outcome: shardpb.Outcome_OUTCOME_PENDING}}
	}
	later := c.leader.newPromise(c.leader.errNotDone())
	c.outcomePromises[id] = append(c.outcomePromises[id], later)
	return queryReply{pending: later}
}

// transactionOutcome returns the outcome of a transaction that is not pending. It is
// OUTCOME_NONE for a transaction without a record.
func (c *coordinator) transactionOutcome(t *lease.Transaction) *shardpb.TransactionOutcome {
	if t == nil || !t.Committed {
		return &shardpb.TransactionOutcome{Outcome: shardpb.Outcome_OUTCOME_NONE}
	}
	o := &shardpb.TransactionOutcome{Outcome: shardpb.Outcome_OUTCOME_COMMITTED, Decision: t.DecisionNumber, Recipients: t.Recipients}
	for i, r := range t.Locks {
		o.Locks = append(o.Locks, &leasepb.PreparedLock{Namespace: r.Namespace, Lock: r.Lock, Token: t.Tokens[i]})
	}
	return o
}

func (p *participant) startResolvers() {
	for x := range p.leader.shard.State.Intents {
		if !p.leader.shard.State.OwnsHash(x.Transaction.HomeHash) {
			resolver := p.ensureResolver(p.leader.now, x.Transaction, x.Lease)
			resolver.queryStatusAt = p.leader.now
			p.scheduleResolver(resolver, p.leader.now)
		}
	}
}
