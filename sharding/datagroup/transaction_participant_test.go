package datagroup

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// remoteLeaseID returns the id of a lease with its home in the other group.
func (h *homeRig) remoteLeaseID(n byte) lease.ID { return lease.NewID(h.remoteNamespace, [12]byte{n}) }

func (h *homeRig) transactionOf(n byte, number uint64) lease.TransactionID {
	return lease.TransactionID{HomeHash: h.remoteLeaseID(n).HomeHash(), Number: number}
}

// prepare asks for a lock of "jobs" in a transaction of a remote lease.
func (h *homeRig) prepare(n byte, number uint64, lock string, wait time.Duration, patient bool) *reply {
	return h.do(h.preparing(n, number, lock, wait, patient))
}

func (h *homeRig) preparing(n byte, number uint64, lock string, wait time.Duration, patient bool) *leasepb.Command {
	id := h.remoteLeaseID(n)
	return &leasepb.Command{Op: &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{
		Transaction: h.transactionOf(n, number).Message(), WaitForIntents: patient,
		Acquire: &leasepb.Acquire{
			Lease: id[:], Attempt: h.attempt(selfBoot), WaitMs: wait.Milliseconds(),
			Locks: []*leasepb.LockRequest{{Namespace: "jobs", Lock: lock, Permits: 1}},
		},
	}}}
}

// reserves makes an intent of a remote lease, and returns its token.
func (h *homeRig) reserves(n byte, number uint64, lock string) uint64 {
	h.t.Helper()
	voted := h.prepare(n, number, lock, 0, false)
	if voted.code() != leasepb.Code_OK || len(voted.result.Grants) != 1 {
		h.t.Fatalf("prepare: %+v", voted)
	}
	return voted.result.Grants[0].Token
}

// finish sends the outcome of a transaction: with a token it is committed, with 0 aborted.
func (h *homeRig) finish(n byte, number uint64, lock string, token uint64) {
	id := h.remoteLeaseID(n)
	op := &leasepb.Finish{Transaction: h.transactionOf(n, number).Message(), Lease: id[:], Namespace: "jobs", Commit: token != 0, DecisionNumber: 40}
	if op.Commit {
		op.Locks = []*leasepb.PreparedLock{{Namespace: "jobs", Lock: lock, Token: token}}
	}
	h.do(&leasepb.Command{Op: &leasepb.Command_Finish{Finish: op}})
}

// Answers of the home group to a status query.
var (
	pending = &shardpb.TransactionOutcome{Outcome: shardpb.Outcome_OUTCOME_PENDING}
	none    = &shardpb.TransactionOutcome{Outcome: shardpb.Outcome_OUTCOME_NONE}
)

func committed(lock string, token uint64) *shardpb.TransactionOutcome {
	return &shardpb.TransactionOutcome{
		Outcome: shardpb.Outcome_OUTCOME_COMMITTED, Decision: 40,
		Locks: []*leasepb.PreparedLock{{Namespace: "elsewhere", Lock: lock, Token: 3}, {Namespace: "jobs", Lock: lock, Token: token}},
	}
}

// answerStatusQuery delivers the home group's answer to a status query.
func (h *homeRig) answerStatusQuery(e *sentRequest, outcome *shardpb.TransactionOutcome) {
	h.hear(e, outcome)
	h.pass(0)
}

// read is the answer to a linearizable read of a lock of "jobs".
type read struct {
	heard bool
	view  *leasepb.LockView
	err   error
}

func (h *homeRig) read(lock string) *read {
	r := &read{}
	take := func(answer proto.Message, err error) {
		r.view, _ = answer.(*leasepb.LockView)
		r.heard, r.err = true, err
	}
	(&routing.ReplicaCall{Respond: take}).Applied(h.s.Query(h.now, h.now, &shardpb.LockQuery{Namespace: "jobs", Lock: lock}), nil)
	return r
}

// R4: while a lock has an intent, only the home group knows whether the lock is held.
func TestR4ReadThatMeetsAnIntentAsksHome(t *testing.T) {
	for name, c := range map[string]struct {
		outcome        func(token uint64) *shardpb.TransactionOutcome
		holders        int
		reserved, done bool
	}{
		"pending":   {outcome: func(uint64) *shardpb.TransactionOutcome { return pending }, reserved: true},
		"committed": {outcome: func(token uint64) *shardpb.TransactionOutcome { return committed("x", token) }, holders: 1, done: true},
		"none":      {outcome: func(uint64) *shardpb.TransactionOutcome { return none }, done: true},
		"committed under another token": {
			outcome: func(token uint64) *shardpb.TransactionOutcome { return committed("x", token-1) }, done: true, // R3
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHomeRig(t)
			token := h.reserves(1, 5, "x")
			r := h.read("x")
			if r.heard {
				t.Fatalf("answered %v without asking", r.view)
			}
			e := h.expect("query")[0]
			if q := e.query.(*shardpb.TransactionQuery); q.Home != h.remoteLeaseID(1).HomeHash() || q.Number != 5 {
				t.Errorf("asked about %v", q)
			}
			h.hear(e, c.outcome(token))
			if r.heard == c.done {
				t.Fatal("a committed transaction is finished before the answer, and a pending one is answered at once")
			}
			h.pass(0)
			if !r.heard || len(r.view.GetHolders()) != c.holders || r.view.GetReserved() != c.reserved {
				t.Fatalf("answered %v", r.view)
			}
			if c.holders > 0 && r.view.Holders[0].Token != token {
				t.Errorf("held under %d, want %d", r.view.Holders[0].Token, token)
			}
			if c.done {
				h.expectNothingLeft()
			}
		})
	}
}

// R4: the answer "pending" counts only if the query was sent after the read arrived. After
// an earlier query, the transaction can have been committed, and its client told.
func TestR4ReadIgnoresEarlierStatusAnswers(t *testing.T) {
	h := newHomeRig(t)
	token := h.reserves(1, 5, "x")
	first := h.read("x")
	e := h.expect("query")[0]
	second := h.read("x")
	h.expect() // one query at a time
	h.answerStatusQuery(e, pending)
	if !first.heard || second.heard {
		t.Fatalf("the first is answered: %v, the second: %v", first.heard, second.heard)
	}
	e = h.expect("query")[0]
	h.answerStatusQuery(e, committed("x", token))
	if !second.heard || len(second.view.Holders) != 1 {
		t.Errorf("answered %v", second.view)
	}
}

// R4: a read of several locks waits for the outcomes of all transactions that it meets. If
// a home group does not answer, it is asked again.
func TestR4ListAsksAboutEveryIntent(t *testing.T) {
	h := newHomeRig(t)
	h.reserves(1, 5, "x")
	token := h.reserves(2, 6, "y")
	var page *shardpb.Page
	h.s.Query(h.now, h.now, &shardpb.LocksQuery{Namespace: "jobs", Limit: 10}).(*routing.Promise).Then(func(answer proto.Message, _ error) {
		page = answer.(*shardpb.Page)
	})
	sent := h.expect("query", "query")
	h.answerStatusQuery(sent[0], pending)
	h.fail(sent[1])
	h.pass(transactionRetryPause)
	h.answerStatusQuery(h.expect("query")[0], committed("y", token))
	if page != nil {
		t.Fatalf("answered %v: y is held from now on, and x may be by now", page)
	}
	h.answerStatusQuery(h.expect("query")[0], pending)
	if page == nil || len(page.Locks) != 2 || !page.Locks[0].Reserved || len(page.Locks[1].Holders) != 1 {
		t.Errorf("answered %v", page)
	}
}

// R4: the locks of a remote lease are known only after its transactions are resolved.
func TestR4ReadOfARemoteLeaseAsksHome(t *testing.T) {
	h := newHomeRig(t)
	token, id := h.reserves(1, 5, "x"), h.remoteLeaseID(1)
	var v *leasepb.LeaseView
	h.s.Query(h.now, h.now, &shardpb.RemoteLeaseQuery{Namespaces: []string{"jobs"}, Lease: id[:]}).(*routing.Promise).Then(func(answer proto.Message, _ error) {
		v = answer.(*leasepb.LeaseView)
	})
	h.answerStatusQuery(h.expect("query")[0], committed("x", token))
	if v == nil || len(v.Locks) != 1 || v.Locks[0].Token != token {
		t.Errorf("answered %v", v)
	}
}

// The age of the oldest intent is 0 after the last intent has ended, also if its home group has
// not answered a status query until then.
func TestOldestIntentEnds(t *testing.T) {
	h := newHomeRig(t)
	token := h.reserves(1, 5, "x")
	h.pass(statusQueryDelay)
	e := h.expect("query")[0]
	h.pass(statusQueryDelay)
	if age := h.s.Metrics.SampleState(h.now, time.Time{}).OldestIntent; age != 2*statusQueryDelay {
		t.Fatalf("the oldest intent has the age %v, want %v", age, 2*statusQueryDelay)
	}
	h.finish(1, 5, "x", token)
	h.answerStatusQuery(e, none)
	h.pass(time.Minute)
	if age := h.s.Metrics.SampleState(h.now, time.Time{}).OldestIntent; age != 0 {
		t.Errorf("without an intent, the oldest one has the age %v", age)
	}
}

// Transactions with their home in this group need no query: the state contains their outcomes.
func TestReadOfAnIntentOfTheOwnGroupSendsNoQuery(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, time.Minute, "jobs/x", "a/x")
	h.expect("try a")
	if r := h.read("x"); !r.heard || !r.view.Reserved {
		t.Errorf("answered %v", r.view)
	}
	h.expect()
}

// R4: an acquire that may not wait is not told that a lock is held if the lock only has an intent.
func TestR4AcquireWithoutAWaitWaitsForTheTransaction(t *testing.T) {
	h := newHomeRig(t)
	h.reserves(1, 5, "x")
	try := h.do(h.acquire(2, "x", ttl, 0))
	prepare := h.prepare(3, 7, "x", 0, true)
	e := h.expect("query")[0]
	if try.heard || prepare.heard {
		t.Fatalf("answered %+v and %+v", try, prepare)
	}
	h.answerStatusQuery(e, none)
	if !try.heard || try.code() != leasepb.Code_RESERVED || !prepare.heard || prepare.err != routing.ErrSettled {
		t.Errorf("answered %+v and %+v, want a refusal that allows a retry", try, prepare)
	}
	h.expectNothingLeft()
}

// R4: if the home group answers that the transaction is still pending, the lock is reported as
// reserved. If it does not answer, the outcome is unknown, and the request fails as unavailable.
func TestR4AcquireWithoutAWaitIsRefusedAfterTheLimit(t *testing.T) {
	for _, answers := range []bool{true, false} {
		h := newHomeRig(t)
		h.reserves(1, 5, "x")
		try := h.do(h.acquire(2, "x", ttl, 0))
		if asked := h.expect("query")[0]; answers {
			h.answerStatusQuery(asked, pending)
		}
		h.pass(routing.LeaderTimeout - time.Millisecond)
		if try.heard {
			t.Fatalf("answered %+v early", try)
		}
		h.pass(time.Millisecond + resolverGranularity)
		if reserved := try.code() == leasepb.Code_RESERVED && len(try.result.BlockingLocks) == 1 && try.result.BlockingLocks[0].Reserved; reserved != answers || !answers && try.err != routing.ErrReserved {
			t.Errorf("home answers: %v; answered %+v", answers, try)
		}
	}
}

// The queue entry of a transaction outlasts the leadership of its coordinator. The next one
// sends the Prepare again, with the same number.
func TestQueueEntryOfATransactionIsKeptForTheNextLeaderOfItsHome(t *testing.T) {
	h := newHomeRig(t)
	h.grant(9, "x", time.Hour)
	queue := func(n byte, number uint64) (cancel func()) {
		_, cancel = h.serve(h.preparing(n, number, "x", time.Hour, true))
		h.commit()
		return cancel
	}
	first := queue(1, 5)
	queue(2, 6)
	first()
	h.pass(0)
	queue(1, 5)
	h.pass(0)
	one := h.remoteLeaseID(1)
	if v := h.view("x"); len(v.Queue) != 2 || lease.IDFromBytes(v.Queue[0].Lease) != one {
		t.Errorf("the queue is %v", v.Queue)
	}
	if len(h.s.leader.waiting.queuedRequests) != 2 {
		t.Errorf("%d wait", len(h.s.leader.waiting.queuedRequests))
	}
}

// A Prepare of the first round is refused instead of delayed.
func TestImpatientPrepareIsRefusedAtOnce(t *testing.T) {
	h := newHomeRig(t)
	h.reserves(1, 5, "x")
	if got := h.prepare(2, 6, "x", 0, false); got.code() != leasepb.Code_RESERVED {
		t.Errorf("answered %+v", got)
	}
	h.expect()
}

// R4: a forced release lets the home group abort a pending transaction, even if a status
// query without an abort is in flight.
func TestR4ForceReleaseHasHomeAbort(t *testing.T) {
	force := &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "x"}}}}
	h := newHomeRig(t)
	h.reserves(1, 5, "x")
	h.read("x")
	asked := h.expect("query")[0]
	forced := h.do(force)
	h.answerStatusQuery(asked, pending)
	h.answerStatusQuery(h.expect("query, abort")[0], none)
	if forced.err != routing.ErrSettled {
		t.Fatalf("answered %+v", forced)
	}
	if next := h.prepare(1, 6, "x", 0, false); next.code() != leasepb.Code_RESERVED {
		t.Fatalf("a new intent gets ahead of the retry: %+v", next) // R24
	}
	h.do(force)
	h.reserves(1, 6, "x")
	h.do(force)
	h.expect("query, abort")
}

// R10: a release of all locks lets the home group abort the transactions of the lease. For
// a single lock, the router asks the home group.
func TestR10ReleaseBlockedByAnIntent(t *testing.T) {
	h := newHomeRig(t)
	h.reserves(1, 5, "x")
	id := h.remoteLeaseID(1)
	one := &leasepb.Release{Lease: id[:], Namespace: "jobs", Locks: []*leasepb.ReleaseRef{{Namespace: "jobs", Lock: "x"}}}
	if got := h.do(&leasepb.Command{Op: &leasepb.Command_Release{Release: one}}); got.code() != leasepb.Code_RESERVED {
		t.Errorf("answered %+v", got)
	}
	h.expect()
	all := &leasepb.Release{Lease: id[:], Namespace: "jobs", Multi: true}
	got := h.do(&leasepb.Command{Op: &leasepb.Command_Release{Release: all}})
	h.answerStatusQuery(h.expect("query, abort")[0], none)
	if got.err != routing.ErrSettled {
		t.Errorf("answered %+v", got)
	}
}

// R12: the home group is asked about every intent, even if no request meets it.
func TestR12IntentsAreResolved(t *testing.T) {
	h := newHomeRig(t)
	token := h.reserves(1, 5, "x")
	h.pass(statusQueryDelay - time.Millisecond)
	h.expect()
	h.pass(time.Millisecond)
	h.answerStatusQuery(h.expect("query")[0], pending)
	h.pass(statusQueryDelay - time.Millisecond)
	h.expect()
	h.pass(time.Millisecond)
	h.fail(h.expect("query")[0])
	h.pass(transactionRetryPause)
	h.answerStatusQuery(h.expect("query")[0], committed("x", token))
	if v := h.view("x"); len(v.Holders) != 1 || v.Holders[0].Token != token {
		t.Errorf("the lock is %v", v)
	}
	h.pass(time.Minute)
	h.expect()
	h.expectNothingLeft()
}

// R12: it is asked about queued Prepares too, but less often, because they block no other request.
func TestR12QueuedPreparesAreResolved(t *testing.T) {
	h := newHomeRig(t)
	h.grant(9, "x", time.Hour)
	h.prepare(1, 5, "x", time.Hour, true)
	h.pass(statusQueryDelay)
	h.answerStatusQuery(h.expect("query")[0], pending)
	for range 2 {
		h.pass(queuedQueryInterval - time.Millisecond)
		h.expect()
		h.pass(time.Millisecond)
		h.answerStatusQuery(h.expect("query")[0], pending)
	}
	h.pass(queuedQueryInterval)
	h.answerStatusQuery(h.expect("query")[0], none)
	if v := h.view("x"); v.QueueLength != 0 {
		t.Error("the prepare is still queued after its transaction has ended")
	}
	h.expectNothingLeft()
}

// R12: an intent that was queued before is asked about as early as any other intent.
func TestR12IntentOfAQueuedPrepareIsResolved(t *testing.T) {
	h := newHomeRig(t)
	h.grant(9, "x", time.Hour)
	voted := h.prepare(1, 5, "x", time.Hour, true)
	h.pass(statusQueryDelay)
	h.answerStatusQuery(h.expect("query")[0], pending)
	h.release(9, "x")
	if voted.code() != leasepb.Code_OK {
		t.Fatalf("voted %+v", voted)
	}
	h.pass(statusQueryDelay)
	h.expect("query")
}

// R12, R-time: a new leader does not know the age of its intents, and asks at once.
func TestR12NewLeaderResolvesItsIntents(t *testing.T) {
	h := newHomeRig(t)
	h.reserves(1, 5, "x")
	h.grant(9, "y", time.Hour)
	h.prepare(2, 6, "y", time.Hour, true)
	h.depose()
	h.elect()
	h.pass(0)
	for _, e := range h.expect("query", "query") {
		h.answerStatusQuery(e, none)
	}
	if v := h.view("x"); v.Reserved {
		t.Error("the lock is still reserved")
	}
	h.expectNothingLeft()
}

// R12: if the Finish command is not applied, the home group is asked again.
func TestR12IntentIsResolvedAgainAfterALostFinish(t *testing.T) {
	h := newHomeRig(t)
	h.reserves(1, 5, "x")
	r := h.read("x")
	h.hear(h.expect("query")[0], none)
	h.turn(0)
	h.refuse()
	h.pass(transactionRetryPause)
	h.answerStatusQuery(h.expect("query")[0], none)
	if !r.heard || r.view.Reserved {
		t.Errorf("answered %v", r.view)
	}
}

func TestStepDownFailsRequestsBlockedByIntents(t *testing.T) {
	h := newHomeRig(t)
	h.reserves(1, 5, "x")
	r := h.read("x")
	try := h.do(h.acquire(2, "x", ttl, 0))
	e := h.expect("query")[0]
	h.depose()
	var notLeader *consensus.NotLeaderError
	if !errors.As(r.err, &notLeader) || !errors.As(try.err, &notLeader) {
		t.Fatalf("the read got %+v, the try %+v", r, try)
	}
	h.elect()
	h.hear(e, none) // an answer to the earlier leadership
	h.pass(0)
	h.expect("query")
	if !h.s.State.Lock("jobs", "x").Reserved {
		t.Error("an answer to a query of an earlier leadership was used")
	}
}

// R11: the home group is told when a lease has no locks left in a namespace, and since which commit.
func TestR11HomeIsToldOfTheLastRelease(t *testing.T) {
	h := newHomeRig(t)
	h.finish(1, 5, "x", h.reserves(1, 5, "x"))
	h.finish(1, 6, "y", h.reserves(1, 6, "y"))
	id := h.remoteLeaseID(1)
	release := func(lock string) {
		h.do(&leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{
			Lease: id[:], Namespace: "jobs", Locks: []*leasepb.ReleaseRef{{Namespace: "jobs", Lock: lock}},
		}}})
		h.pass(reportDelay)
	}
	release("x")
	h.expect()
	release("y")
	got := h.expect("empty")[0].command.GetRemoteLeasesEmpty().Leases
	if len(got) != 1 || lease.IDFromBytes(got[0].Lease) != id || got[0].Namespace != "jobs" || got[0].DecisionNumber != 40 {
		t.Errorf("told %v", got)
	}
}

// R11: a report that arrives while the lease asks for another lock in the namespace takes
// effect when that request is refused.
func TestR11ReportOfAnEmptyRemoteLeaseWaitsForItsRequests(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, 0, "a/x")
	h.votes(h.expect("try a")[0], 7)
	commit := h.expect("commit a")[0]
	h.answer(commit, &leasepb.Result{})
	h.begin(1, 0, "a/y")
	try := h.expect("try a")[0]
	id := leaseID(1)
	h.do(&leasepb.Command{Op: &leasepb.Command_RemoteLeasesEmpty{RemoteLeasesEmpty: &leasepb.RemoteLeasesEmpty{Leases: []*leasepb.EmptyRemoteLease{{
		Lease: id[:], Namespace: h.namespaceNamed("a"), DecisionNumber: commit.command.GetFinish().DecisionNumber,
	}}}}})
	if v, _ := h.s.State.Lease(id); len(v.RemoteNamespaces) != 1 {
		t.Fatalf("the lease lists %q while it asks for a lock there", v.RemoteNamespaces)
	}
	h.refuses(try)
	h.pass(0)
	if v, _ := h.s.State.Lease(id); len(v.RemoteNamespaces) > 0 {
		t.Errorf("the lease lists %q, where it has no locks", v.RemoteNamespaces)
	}
	h.expectNothingLeft()
}

// Before the cluster is known, requests to other groups fail like any other request.
func TestNothingCanBeSentBeforeTheClusterIsKnown(t *testing.T) {
	h := newHomeRig(t)
	h.reserves(1, 5, "x")
	topology := h.s.requests.Topology()
	h.s.requests.AdoptedTopology = routing.NewTopologyCache()
	r := h.read("x")
	h.pass(0)
	if r.heard {
		t.Fatalf("answered %v", r.view)
	}
	h.s.requests.AdoptedTopology.Publish(topology)
	h.pass(transactionRetryPause)
	h.answerStatusQuery(h.expect("query")[0], none)
	if !r.heard || r.view.Reserved {
		t.Errorf("answered %v", r.view)
	}
}

// S6, R4: a list of held locks contains a lock with a committed transaction that is not yet
// finished in this group.
func TestR4ListOfHeldLocksHasCommittedLocks(t *testing.T) {
	h := newHomeRig(t)
	token := h.reserves(1, 5, "x")
	var page *shardpb.Page
	h.s.Query(h.now, h.now, &shardpb.LocksQuery{Namespace: "jobs", HeldOnly: true, Limit: 10}).(*routing.Promise).Then(func(answer proto.Message, _ error) {
		page = answer.(*shardpb.Page)
	})
	h.answerStatusQuery(h.expect("query")[0], committed("x", token))
	if page == nil || len(page.Locks) != 1 || len(page.Locks[0].Holders) != 1 {
		t.Errorf("answered %v", page)
	}
}

// A read that the home group does not answer ends after the longest time for which a client waits.
func TestReadThatHomeDoesNotAnswerEnds(t *testing.T) {
	h := newHomeRig(t)
	h.reserves(1, 5, "x")
	r := h.read("x")
	h.expect("query")
	h.pass(routing.ResponseTimeout + resolverGranularity)
	if !r.heard || len(h.s.leader.participant.blockedReads) != 0 {
		t.Errorf("answered: %v, %d reads are kept", r.heard, len(h.s.leader.participant.blockedReads))
	}
}
