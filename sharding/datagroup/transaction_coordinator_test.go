package datagroup

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// namespaceNamed returns the namespace for a test's short name. "jobs" belongs to the home
// group, all other names belong to the other group. The byte order of the short names is kept.
func (h *homeRig) namespaceNamed(name string) string {
	if name == "jobs" {
		return name
	}
	for i := 0; ; i++ {
		if namespace := fmt.Sprint(name, i); !h.s.ownsNamespace(namespace) {
			return namespace
		}
	}
}

func namespaceLabel(namespace string) string { return strings.TrimRight(namespace, "0123456789") }

// begin starts an acquire of locks, each written as place/lock, with a lease.
func (h *homeRig) begin(n int, wait time.Duration, locks ...string) *reply {
	cmd := h.acquire(n, "", 0, wait)
	a := cmd.GetAcquire()
	a.Locks = nil
	for _, name := range locks {
		at, lock, _ := strings.Cut(name, "/")
		a.Locks = append(a.Locks, &leasepb.LockRequest{Namespace: h.namespaceNamed(at), Lock: lock, Permits: 1})
	}
	return h.do(cmd)
}

// words describes a request that was sent.
func (s *sentRequest) words() string {
	switch op := s.command.GetOp().(type) {
	case *leasepb.Command_Prepare:
		verb := "try "
		if op.Prepare.Acquire.WaitMs > 0 {
			verb = "queue "
		} else if op.Prepare.WaitForIntents {
			verb = "try patiently "
		}
		return verb + namespaceLabel(op.Prepare.Acquire.Locks[0].Namespace)
	case *leasepb.Command_Finish:
		if op.Finish.Commit {
			return "commit " + namespaceLabel(op.Finish.Namespace)
		}
		return "abort " + namespaceLabel(op.Finish.Namespace)
	case *leasepb.Command_DropRemoteLease:
		return "drop " + namespaceLabel(op.DropRemoteLease.Namespace)
	case *leasepb.Command_RemoteLeasesEmpty:
		return "empty"
	case *leasepb.Command_NoteLostLocks:
		return "lost locks"
	case *leasepb.Command_Acquire:
		return "acquire " + namespaceLabel(op.Acquire.Locks[0].Namespace)
	case *leasepb.Command_Cancel:
		return "cancel " + namespaceLabel(op.Cancel.Lock.Namespace)
	}
	if q, ok := s.query.(*shardpb.TransactionQuery); ok && q.Abort {
		return "query, abort"
	}
	return "query"
}

// expect compares the requests that were sent since the last call, in order.
func (h *homeRig) expect(want ...string) []*sentRequest {
	h.t.Helper()
	if err := h.s.leader.checkInvariants(); err != nil {
		h.t.Fatal(err)
	}
	sent := h.sent
	h.sent = nil
	var got []string
	for _, s := range sent {
		got = append(got, s.words())
	}
	if !slices.Equal(got, want) {
		h.t.Fatalf("sent %q, want %q", got, want)
	}
	return sent
}

// decided returns the decisions that were proposed since the last call.
func (h *homeRig) decided() (all []*leasepb.Decide) {
	for _, cmd := range h.proposed {
		if d := cmd.GetDecide(); d != nil {
			all = append(all, d)
		}
	}
	h.proposed = nil
	return all
}

func (h *homeRig) expectDecision(verdict leasepb.Verdict) *leasepb.Decide {
	h.t.Helper()
	all := h.decided()
	if len(all) != 1 || all[0].Verdict != verdict {
		h.t.Fatalf("decided %v, want one %v", all, verdict)
	}
	return all[0]
}

// votes answers a Prepare with a vote: its locks have consecutive tokens, starting with token.
func (h *homeRig) votes(e *sentRequest, token uint64) {
	h.t.Helper()
	h.answer(e, voteFor(e, token))
}

func voteFor(e *sentRequest, token uint64) *leasepb.Result {
	r := &leasepb.Result{}
	for i, l := range e.command.GetPrepare().Acquire.Locks {
		r.Grants = append(r.Grants, &leasepb.Grant{Namespace: l.Namespace, Lock: l.Lock, Token: token + uint64(i)})
	}
	return r
}

// refuses answers a Prepare: another lease holds its first lock.
func (h *homeRig) refuses(e *sentRequest) {
	h.t.Helper()
	l := e.command.GetPrepare().Acquire.Locks[0]
	h.answer(e, &leasepb.Result{Code: leasepb.Code_LOCK_HELD, BlockingLocks: []*leasepb.LockView{{Namespace: l.Namespace, Lock: l.Lock}}})
}

// hear delivers an answer without a further turn of the shard.
func (h *homeRig) hear(e *sentRequest, answer proto.Message) {
	e.request.Step(h.now, otherLeads, routing.RequestEvent{HasResponse: true, Response: answer})
	e.done(nil)
}

func (h *homeRig) fail(e *sentRequest) {
	e.done(routing.ErrNoResponse)
	h.pass(0)
}

// only returns the single transaction of the group.
func (h *homeRig) only() *lease.Transaction {
	h.t.Helper()
	var found []lease.TransactionID
	for n := range h.s.State.Transactions {
		found = append(found, n)
	}
	if len(found) != 1 {
		h.t.Fatalf("transactions %v, want one", found)
	}
	return h.s.State.Transaction(found[0])
}

func (h *homeRig) expectNothingLeft() {
	h.t.Helper()
	if left := h.s.State.Stats(); left.Transactions+left.EndedLeases+left.Intents > 0 {
		h.t.Errorf("left behind: %+v", left)
	}
	if l := h.s.leader; len(l.coordinator.transactionAttempts)+len(l.coordinator.outcomePromises)+len(l.coordinator.unresolvedIntents)+len(l.coordinator.delayedTerminations)+len(l.coordinator.terminatingLeases)+len(l.coordinator.blockedOnTermination)+len(l.coordinator.postponedEmptyReports)+len(l.participant.intentResolvers)+len(l.delayedTasks) > 0 {
		h.t.Error("the leader has not forgotten it")
	}
}

func tokensOf(votes []*leasepb.PreparedLock) (list []string) {
	for _, v := range votes {
		list = append(list, fmt.Sprint(namespaceLabel(v.Namespace), "/", v.Lock, ":", v.Token))
	}
	return list
}

func TestParticipantsAreAskedAllAtOnce(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, time.Minute, "z/x", "a/x", "jobs/x", "z/y")
	sent := h.expect("try a", "try z")
	a, z := sent[0].command.GetPrepare(), sent[1].command.GetPrepare()
	if len(a.Acquire.Locks) != 1 || len(z.Acquire.Locks) != 2 || z.Acquire.Locks[0].Lock != "x" || z.Acquire.Locks[1].Lock != "y" {
		t.Errorf("asked for %v and %v", a.Acquire.Locks, z.Acquire.Locks)
	}
	if id := h.only().ID.Message(); id.Number != a.Transaction.Number || id.HomeHash != z.Transaction.HomeHash || a.Transaction.Number != z.Transaction.Number {
		t.Errorf("asked for %v and %v, want %v", a.Transaction, z.Transaction, id)
	}
	if a.Acquire.Attempt.Id == z.Acquire.Attempt.Id {
		t.Error("both attempts have the same name")
	}
	if x := h.s.State.Reservation("jobs", "x"); len(x) != 1 || x[0].Transaction != h.only().ID {
		t.Error("the first entry made no intent in the home group")
	}
}

// S5: a commit needs a vote for every lock, and contains all tokens.
func TestS5CommitCarriesEveryVote(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, 0, "z/x", "jobs/x", "a/x", "a/y")
	sent := h.expect("try a", "try z")
	home := h.s.State.Reservation("jobs", "x")[0]
	h.votes(sent[0], 7)
	if all := h.decided(); len(all) > 0 || acquired.heard {
		t.Fatalf("decided %v before all had voted", all)
	}
	h.votes(sent[1], 9)
	commit := h.expectDecision(leasepb.Verdict_VERDICT_COMMIT)
	want := []string{"a/x:7", "a/y:8", fmt.Sprint("jobs/x:", home.Token), "z/x:9"}
	if got := tokensOf(commit.Locks); !slices.Equal(got, want) {
		t.Errorf("committed %v, want %v", got, want)
	}
	if acquired.code() != leasepb.Code_OK || len(acquired.result.Grants) != 4 || acquired.result.Grants[0].Token != 9 {
		t.Errorf("got %+v", acquired)
	}
	pushed := h.expect("commit a", "commit z")
	finish := pushed[0].command.GetFinish()
	if got := tokensOf(finish.Locks); !slices.Equal(got, want[:2]) || finish.DecisionNumber == 0 {
		t.Errorf("namespace a gets %v of decision %d", got, finish.DecisionNumber)
	}
	if len(h.view("x").Holders) != 1 {
		t.Error("the decision granted no lock in the home group")
	}
	for _, e := range pushed {
		h.answer(e, &leasepb.Result{})
	}
	h.expectNothingLeft()
}

// S5: a vote without a token for each lock does not count.
func TestS5ShortVoteIsNoVote(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, 0, "a/x", "a/y")
	e := h.expect("try a")[0]
	vote := voteFor(e, 7)
	vote.Grants = vote.Grants[:1]
	h.answer(e, vote)
	h.expectDecision(leasepb.Verdict_VERDICT_ABORT)
	if acquired.code() != leasepb.Code_UNAVAILABLE {
		t.Errorf("got %+v", acquired)
	}
}

// A transaction that may not wait ends with the first refusal. The answer names the
// blocking lock, and all participants that may have intents get the outcome.
func TestRefusalEndsATry(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, 0, "z/x", "a/x", "m/x", "jobs/x")
	number := h.only().ID.Number
	sent := h.expect("try a", "try m", "try z")
	h.votes(sent[0], 7)
	h.refuses(sent[1])
	d := h.expectDecision(leasepb.Verdict_VERDICT_ABORT)
	if d.Code != leasepb.Code_LOCK_HELD || len(d.BlockedBy) != 1 || namespaceLabel(d.BlockedBy[0].Namespace) != "m" {
		t.Errorf("aborted by %v", d)
	}
	if acquired.code() != leasepb.Code_LOCK_HELD || len(acquired.result.BlockingLocks) != 1 || namespaceLabel(acquired.result.BlockingLocks[0].Namespace) != "m" {
		t.Errorf("got %+v", acquired)
	}
	for _, e := range h.expect("abort a", "abort z") {
		if op := e.command.GetFinish(); op.Transaction.Number != number || len(op.Locks) > 0 {
			t.Errorf("told %v", op)
		}
	}
	if !sent[2].recalled {
		t.Error("the coordinator still waits for a vote after the decision")
	}
	h.expectNothingLeft()
}

// If only other transactions block it, such a transaction waits for their end, in one
// namespace after the other. It never waits for a lock holder.
func TestAcquireWithoutAWaitWaitsForIntents(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, 0, "z/x", "a/x")
	sent := h.expect("try a", "try z")
	h.answer(sent[1], &leasepb.Result{Code: leasepb.Code_RESERVED})
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	sent = h.expect("abort a", "try patiently a")
	h.votes(sent[1], 7)
	h.refuses(h.expect("try patiently z")[0])
	h.expectDecision(leasepb.Verdict_VERDICT_ABORT)
	h.expect("abort a")
	if acquired.code() != leasepb.Code_LOCK_HELD {
		t.Errorf("got %+v", acquired)
	}
}

// walking starts an acquire with a wait and refuses its first round, so that the walk begins.
func (h *homeRig) walking(wait time.Duration, locks ...string) (acquired *reply, queued *sentRequest) {
	h.t.Helper()
	h.create(1, time.Hour, 0)
	acquired = h.begin(1, wait, locks...)
	h.refuses(h.sent[len(h.sent)-1])
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	queued = h.sent[len(h.sent)-1]
	h.sent = nil
	return acquired, queued
}

// R17: a walk queues in the byte order of the namespaces, and not in the order of the
// request. It has a new number (R10).
func TestR17RefusedWaitQueuesInByteOrder(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, time.Minute, "z/x", "m/x", "a/x")
	before := h.only().ID.Number
	sent := h.expect("try a", "try m", "try z")
	h.refuses(sent[1])
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	now := h.only().ID.Number
	if now <= before {
		t.Fatalf("number %d after %d", now, before)
	}
	sent = h.expect("abort a", "abort z", "queue a")
	if n := sent[0].command.GetFinish().Transaction.Number; n != before {
		t.Errorf("the finish names transaction %d, want %d", n, before)
	}
	if n := sent[2].command.GetPrepare().Transaction.Number; n != now {
		t.Errorf("queued for %d, want %d", n, now)
	}
	h.votes(sent[2], 11)
	h.votes(h.expect("queue m")[0], 12)
	h.votes(h.expect("queue z")[0], 13)
	if got := tokensOf(h.expectDecision(leasepb.Verdict_VERDICT_COMMIT).Locks); !slices.Equal(got, []string{"a/x:11", "m/x:12", "z/x:13"}) {
		t.Errorf("committed %v", got)
	}
	if acquired.code() != leasepb.Code_OK {
		t.Errorf("got %+v", acquired)
	}
}

// If a lock of the home group is blocked, the first round is a walk: a round without
// waiting would fail.
func TestOrderedRoundBeginsAtTheBlockingLock(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.grant(2, "x", time.Hour)
	h.begin(1, time.Minute, "z/x", "jobs/x", "a/x")
	h.votes(h.expect("queue a")[0], 7)
	h.expect("queue jobs")
}

// R17: a walk with intents waits in a namespace for as long as the transaction had lasted
// before, but for at least minWalkPatience. Then it gives up
// its intents and queues in that namespace alone, without a time limit. After the vote
// there, it asks all others at once.
func TestR17OrderedRoundBacksOffAfterItsLimit(t *testing.T) {
	h := newHomeRig(t)
	acquired, first := h.walking(time.Minute, "a/x", "m/x", "z/x")
	h.votes(first, 7)
	h.expect("queue m")
	h.pass(minWalkPatience - time.Millisecond)
	h.expect()
	h.pass(time.Millisecond)
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	pivot := h.expect("abort a", "abort m", "queue m")[2]
	h.pass(10 * time.Second)
	h.expect() // it has no intents
	h.votes(pivot, 8)
	others := h.expect("try a", "try z")
	h.refuses(others[0])
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	again := h.expect("abort m", "abort z", "queue a")[2]
	h.votes(again, 9)
	h.expect("queue m")
	age := 10*time.Second + minWalkPatience
	h.pass(age - time.Millisecond)
	h.expect()
	h.pass(time.Millisecond)
	pivot = h.expect("abort a", "abort m", "queue m")[2]
	h.decided()
	h.votes(pivot, 10)
	for i, e := range h.expect("try a", "try z") {
		h.votes(e, uint64(11+i))
	}
	if got := tokensOf(h.expectDecision(leasepb.Verdict_VERDICT_COMMIT).Locks); !slices.Equal(got, []string{"a/x:11", "m/x:10", "z/x:12"}) {
		t.Errorf("committed %v", got)
	}
	if acquired.code() != leasepb.Code_OK || acquired.result.WaitedMs != (2*age).Milliseconds() {
		t.Errorf("got %+v", acquired)
	}
}

// R17: the first walk has intents for at most freshWalkPatience while it waits, in all namespaces together, however
// long it was queued before.
func TestR17OrderedRoundKeepsIntentsForOneSecondInAll(t *testing.T) {
	h := newHomeRig(t)
	_, first := h.walking(time.Minute, "a/x", "m/x", "z/x")
	h.pass(10 * time.Second)
	h.votes(first, 7)
	m := h.expect("queue m")[0]
	h.pass(600 * time.Millisecond)
	h.votes(m, 8)
	h.expect("queue z")
	h.pass(freshWalkPatience - 600*time.Millisecond - time.Millisecond)
	h.expect()
	h.pass(time.Millisecond)
	h.expect("abort a", "abort m", "abort z", "queue z")
}

// R17: a walk without intents blocks no other request, and may wait for any time.
func TestR17OrderedRoundWithoutIntentsKeepsWaiting(t *testing.T) {
	h := newHomeRig(t)
	h.walking(time.Minute, "a/x", "z/x")
	h.pass(30 * time.Second)
	h.expect()
}

// R17: intents of the home group are treated like all others. They are made in the order of
// the namespaces, and given up by a pivot.
func TestR17OrderedRoundRemovesIntentsInTheHomeGroup(t *testing.T) {
	h := newHomeRig(t)
	_, here := h.walking(time.Minute, "jobs/x", "z/x")
	if here.words() != "queue jobs" {
		t.Fatalf("sent %q", here.words())
	}
	h.answer(here, h.do(here.command).result)
	h.expect("queue z")
	if h.s.State.Reservation("jobs", "x") == nil {
		t.Error("nothing is reserved here")
	}
	h.pass(minWalkPatience)
	h.expect("abort z", "queue z")
	if x := h.s.State.Reservation("jobs", "x"); x != nil {
		t.Errorf("it keeps %v meanwhile", x)
	}
}

// R13: when the wait is over, the transaction is aborted, and all participants with intents
// get the outcome.
func TestR13EndOfWaitAborts(t *testing.T) {
	h := newHomeRig(t)
	acquired, _ := h.walking(5*time.Second, "a/x", "z/x")
	h.pass(5*time.Second - time.Millisecond)
	h.expect()
	if acquired.heard {
		t.Fatalf("got %+v before its wait was over", acquired)
	}
	h.pass(time.Millisecond)
	h.expect("abort a")
	if acquired.code() != leasepb.Code_LOCK_HELD || len(acquired.result.BlockingLocks) != 1 {
		t.Errorf("got %+v", acquired)
	}
	h.expectNothingLeft()
}

// R13: the wait limits the time for which lock holders block a request. If no blocking
// holder is known, the transaction may take longer, within limits.
func TestR13WaitDoesNotEndWhileNoLockIsBlocked(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, 10*time.Millisecond, "a/x", "z/x")
	sent := h.expect("try a", "try z")
	h.pass(time.Second)
	if acquired.heard {
		t.Fatalf("answered %+v, although no lock was held by others", acquired)
	}
	h.votes(sent[0], 7)
	h.votes(sent[1], 8)
	if acquired.code() != leasepb.Code_OK {
		t.Errorf("got %+v", acquired)
	}
	h.expect("commit a", "commit z")

	acquired = h.begin(1, 10*time.Millisecond, "a/y", "z/y")
	h.expect("try a", "try z")
	h.pass(10*time.Millisecond + routing.LeaderTimeout - blockedThreshold)
	if acquired.heard {
		t.Fatalf("got %+v early", acquired)
	}
	h.pass(2 * blockedThreshold)
	if acquired.code() != leasepb.Code_LOCK_HELD {
		t.Errorf("answered %+v, although the participant does not answer", acquired)
	}
	h.expect("abort a", "abort z")
}

// R13: lock holders and groups that do not answer let the wait end. A transaction that has
// just queued behind other transactions may continue.
func TestR13WaitEndsWhileALockIsBlocked(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	expectHeld := func(acquired *reply) {
		t.Helper()
		if acquired.code() != leasepb.Code_LOCK_HELD {
			t.Errorf("got %+v", acquired)
		}
	}
	acquired := h.begin(1, 100*time.Millisecond, "a/x", "z/x")
	h.pass(90 * time.Millisecond)
	h.refuses(h.expect("try a", "try z")[0])
	h.expect("abort z", "queue a")
	h.pass(10 * time.Millisecond)
	expectHeld(acquired)
	h.expect("abort a")

	acquired = h.begin(1, 100*time.Millisecond, "a/y", "z/y")
	h.pass(90 * time.Millisecond)
	h.answer(h.expect("try a", "try z")[0], &leasepb.Result{Code: leasepb.Code_RESERVED})
	h.expect("abort z", "queue a")
	h.pass(10 * time.Millisecond)
	if acquired.heard {
		t.Fatalf("got %+v before its wait was over", acquired)
	}
	h.pass(blockedThreshold)
	expectHeld(acquired)
	h.expect("abort a")

	acquired = h.begin(1, 50*time.Millisecond, "a/z", "z/z")
	h.fail(h.expect("try a", "try z")[0])
	h.pass(50 * time.Millisecond)
	expectHeld(acquired)
	h.expect("abort z")
}

// If a participant does not answer, a transaction that may wait asks again after a pause.
func TestGroupThatDoesNotAnswer(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	try := h.begin(1, 0, "a/x", "z/x")
	h.fail(h.expect("try a", "try z")[0])
	h.expect("abort z")
	if try.code() != leasepb.Code_UNAVAILABLE {
		t.Errorf("the try got %+v", try)
	}
	h.decided()
	h.begin(1, time.Minute, "a/x", "z/x")
	h.fail(h.expect("try a", "try z")[0])
	h.pass(transactionRetryPause - time.Millisecond)
	h.expect()
	h.pass(time.Millisecond)
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	h.expect("abort z", "queue a")
}

// The next leader does not know the votes, and restarts pending transactions.
func TestNewLeaderRestartsPendingTransactions(t *testing.T) {
	for wait, want := range map[time.Duration][]string{0: {"try a", "try z"}, time.Minute: {"queue a"}} {
		h := newHomeRig(t)
		h.create(1, time.Hour, 0)
		h.begin(1, wait, "a/x", "z/x")
		before := h.only().ID.Number
		sent := h.expect("try a", "try z")
		h.votes(sent[0], 7)
		h.depose()
		if !sent[1].recalled {
			t.Error("a former leader still waits for votes")
		}
		h.elect()
		h.pass(0)
		h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
		if h.only().ID.Number <= before {
			t.Error("R12: the transaction continues under its old number")
		}
		h.expect(want...)
	}
}

// A transaction in a single namespace keeps its number and its queue entry under the next leader.
func TestNewLeaderKeepsTheQueueEntryInOneNamespace(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, time.Minute, "a/x")
	h.refuses(h.expect("try a")[0])
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	number := h.expect("queue a")[0].command.GetPrepare().Transaction.Number
	h.depose()
	h.elect()
	h.pass(0)
	if again := h.expect("queue a")[0].command.GetPrepare().Transaction.Number; again != number {
		t.Errorf("the queued prepare has number %d, was %d", again, number)
	}
}

// R4: every leader sends the outcomes of committed transactions until they are acknowledged.
func TestR4NewLeaderFinishesCommittedTransactions(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, 0, "a/x", "z/x")
	for _, e := range h.expect("try a", "try z") {
		h.votes(e, 7)
	}
	h.answer(h.expect("commit a", "commit z")[1], &leasepb.Result{})
	h.depose()
	h.elect()
	h.answer(h.expect("commit a")[0], &leasepb.Result{})
	h.expectNothingLeft()
}

// R22: every leader also continues to end leases. The outcomes of their transactions are sent first.
func TestR22NewLeaderDropsEndedLeases(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, 0, "a/x", "z/x")
	for _, e := range h.expect("try a", "try z") {
		h.votes(e, 7)
	}
	h.answer(h.expect("commit a", "commit z")[1], &leasepb.Result{})
	id := leaseID(1)
	ended := h.do(endOf(id))
	h.expect("drop z")
	h.depose()
	if !ended.heard || ended.err != routing.ErrLeaderChanged {
		t.Errorf("got %+v", ended)
	}
	h.elect()
	sent := h.expect("commit a", "drop z")
	h.answer(sent[0], &leasepb.Result{})
	h.answer(sent[1], &leasepb.Result{})
	h.answer(h.expect("drop a")[0], &leasepb.Result{})
	h.expectNothingLeft()
}

// R4: Finish is repeated until it is acknowledged, and the record stays until all
// participants have acknowledged it. The acknowledgments of one turn share an entry.
func TestR4FinishIsRepeatedUntilAcknowledged(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, 0, "a/x", "m/x", "z/x")
	for _, e := range h.expect("try a", "try m", "try z") {
		h.votes(e, 7)
	}
	sent := h.expect("commit a", "commit m", "commit z")
	h.answer(sent[1], &leasepb.Result{})
	if left := h.only().Unacknowledged; len(left) != 2 {
		t.Fatalf("%v have not acknowledged, want two", left)
	}
	h.fail(sent[0])
	h.pass(transactionRetryPause - time.Millisecond)
	h.expect()
	h.pass(time.Millisecond)
	again := h.expect("commit a")[0]
	h.hear(again, &leasepb.Result{})
	h.hear(sent[2], &leasepb.Result{})
	if cmds := h.turn(0); len(cmds) != 1 || len(cmds[0].GetFinished().GetAcks()) != 2 {
		t.Errorf("proposed %v, want one entry", cmds)
	}
	h.refuse() // the group was overloaded
	h.only()
	h.pass(transactionRetryPause)
	h.expect()
	h.expectNothingLeft()
}

// R22: Drop is repeated until it is acknowledged. The end of the lease is answered after
// the last acknowledgment, with all released locks.
func TestR22EndIsAnsweredAfterTheLastDrop(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, 0, "a/x", "jobs/x", "z/x")
	for _, e := range h.expect("try a", "try z") {
		h.votes(e, 7)
	}
	for _, e := range h.expect("commit a", "commit z") {
		h.answer(e, &leasepb.Result{})
	}
	id := leaseID(1)
	ended := h.do(endOf(id))
	if len(h.view("x").Holders) > 0 || h.renew(1).Outcome != shardpb.Renewed_RENEWED_NOT_FOUND {
		t.Error("the lease still exists in its home group")
	}
	sent := h.expect("drop a", "drop z")
	if op := sent[0].command.GetDropRemoteLease(); lease.IDFromBytes(op.Lease) != id || op.Expired {
		t.Errorf("sent %v", op)
	}
	released := func(name string) *leasepb.Result {
		return &leasepb.Result{Released: []*leasepb.Grant{{Namespace: h.namespaceNamed(name), Lock: "x", Token: 7, Lease: id[:]}}}
	}
	h.answer(sent[1], released("z"))
	h.fail(sent[0])
	h.pass(transactionRetryPause - time.Millisecond)
	h.expect()
	h.pass(time.Millisecond)
	again := h.expect("drop a")[0]
	if ended.heard {
		t.Fatalf("answered %+v before all locks were released", ended)
	}
	h.hear(again, released("a"))
	h.turn(0)
	h.refuse()
	h.pass(transactionRetryPause)
	if ended.code() != leasepb.Code_OK || len(ended.result.Released) != 3 {
		t.Errorf("got %+v", ended)
	}
	h.expectNothingLeft()
}

// R22, R14: after an expiry, the other groups get the lock-delay too.
func TestR22ExpiryIsSentWithItsLockDelay(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, 5*time.Second, 3*time.Second)
	h.begin(1, 0, "a/x", "z/x")
	for _, e := range h.expect("try a", "try z") {
		h.votes(e, 7)
	}
	for _, e := range h.expect("commit a", "commit z") {
		h.answer(e, &leasepb.Result{})
	}
	h.pass(6 * time.Second)
	for _, e := range h.expect("drop a", "drop z") {
		if op := e.command.GetDropRemoteLease(); !op.Expired || op.LockDelayMs != 3000 {
			t.Errorf("sent %v", op)
		}
		h.answer(e, &leasepb.Result{})
	}
	h.expectNothingLeft()
}

// R12: a vote of an earlier round does not count, because its intents will be removed.
func TestR12VotesOfAnEarlierRoundDoNotCount(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, time.Minute, "a/x", "z/x")
	sent := h.expect("try a", "try z")
	h.refuses(sent[0])
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	queued := h.expect("abort z", "queue a")[1]
	h.votes(sent[1], 99)
	h.expect()
	h.votes(queued, 7)
	h.votes(h.expect("queue z")[0], 8)
	if got := tokensOf(h.expectDecision(leasepb.Verdict_VERDICT_COMMIT).Locks); !slices.Equal(got, []string{"a/x:7", "z/x:8"}) {
		t.Errorf("committed %v", got)
	}
	if acquired.code() != leasepb.Code_OK {
		t.Errorf("got %+v", acquired)
	}
}

// R20: a decision that was certainly not done is proposed again. Until it is applied, no
// other decision is proposed.
func TestR20DecisionIsProposedUntilItIsApplied(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, 0, "a/x", "z/x")
	sent := h.expect("try a", "try z")
	h.hear(sent[0], voteFor(sent[0], 7))
	h.hear(sent[1], voteFor(sent[1], 8))
	h.turn(0)
	h.expectDecision(leasepb.Verdict_VERDICT_COMMIT)
	if answer, ok := h.queryStatus(h.only().ID, true).(*routing.Promise); !ok || answer.IsSettled {
		t.Errorf("answered %v while it is being decided", answer)
	}
	h.refuse()
	h.pass(transactionRetryPause - time.Millisecond)
	if all := h.decided(); len(all) > 0 {
		t.Fatalf("decided %v", all)
	}
	h.pass(time.Millisecond)
	h.expectDecision(leasepb.Verdict_VERDICT_COMMIT)
	h.expect("commit a", "commit z")
	if acquired.code() != leasepb.Code_OK {
		t.Errorf("got %+v", acquired)
	}
}

// queryStatus sends a status query as the leader of another group does.
func (h *homeRig) queryStatus(id lease.TransactionID, abort bool) any {
	return h.s.Query(h.now, h.now, &shardpb.TransactionQuery{Home: id.HomeHash, Number: id.Number, Abort: abort})
}

func outcomeOf(answer any) shardpb.Outcome {
	o, ok := answer.(*shardpb.TransactionOutcome)
	if !ok {
		return -1
	}
	return o.Outcome
}

// R12: a coordinated transaction is reported as pending, a committed one with its tokens,
// and all others as OUTCOME_NONE.
func TestR12TransactionStatus(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, 0, "a/x", "z/x")
	id := h.only().ID
	sent := h.expect("try a", "try z")
	if got := h.queryStatus(id, false); outcomeOf(got) != shardpb.Outcome_OUTCOME_PENDING {
		t.Errorf("pending transaction: %v", got)
	}
	for _, e := range sent {
		h.votes(e, 7)
	}
	o, _ := h.queryStatus(id, true).(*shardpb.TransactionOutcome)
	if o.GetOutcome() != shardpb.Outcome_OUTCOME_COMMITTED || !slices.Equal(tokensOf(o.GetLocks()), []string{"a/x:7", "z/x:7"}) || o.Decision == 0 {
		t.Errorf("committed transaction: %v", o)
	}
	for _, e := range h.expect("commit a", "commit z") {
		h.answer(e, &leasepb.Result{})
	}
	if got := h.queryStatus(id, false); outcomeOf(got) != shardpb.Outcome_OUTCOME_NONE {
		t.Errorf("finished transaction: %v", got)
	}
	id.HomeHash = lease.HashNamespace(h.remoteNamespace)
	if got := h.queryStatus(id, false); got != lease.ErrWrongGroup {
		t.Errorf("transaction of another group: %v", got)
	}
}

// R12: a status query aborts a transaction that has no coordinator.
func TestR12StatusQueryAbortsAbandonedTransaction(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, time.Minute, "a/x", "z/x")
	id := h.only().ID
	h.expect("try a", "try z")
	delete(h.s.leader.coordinator.transactionAttempts, id)
	if got := h.queryStatus(id, false); outcomeOf(got) != shardpb.Outcome_OUTCOME_PENDING {
		t.Errorf("answered %v before it is over", got)
	}
	h.pass(0)
	h.expectDecision(leasepb.Verdict_VERDICT_ABORT)
	if got := h.queryStatus(id, false); outcomeOf(got) != shardpb.Outcome_OUTCOME_NONE {
		t.Errorf("answered %v", got)
	}
	if acquired.code() != leasepb.Code_LOCK_HELD {
		t.Errorf("got %+v", acquired)
	}
}

// R4: a request to release the locks of a pending transaction aborts it, and is answered
// when it has ended.
func TestR4StatusQueryThatAborts(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, time.Minute, "a/x", "z/x")
	id := h.only().ID
	h.votes(h.expect("try a", "try z")[0], 7)
	var answers []any
	for range 2 {
		later, ok := h.queryStatus(id, true).(*routing.Promise)
		if !ok || later.IsSettled {
			t.Fatalf("answered %v before it was over", later)
		}
		later.Then(func(answer proto.Message, _ error) { answers = append(answers, answer) })
	}
	h.pass(0)
	h.expectDecision(leasepb.Verdict_VERDICT_ABORT)
	if len(answers) != 2 || outcomeOf(answers[0]) != shardpb.Outcome_OUTCOME_NONE || outcomeOf(answers[1]) != shardpb.Outcome_OUTCOME_NONE {
		t.Errorf("answered %v", answers)
	}
	if acquired.code() != leasepb.Code_LOCK_HELD {
		t.Errorf("got %+v", acquired)
	}
	h.expect("abort a", "abort z")
	h.expectNothingLeft()
}

// If the transaction is committed while a request waits for its abort, the answer is the commit.
func TestR4LateStatusQueryReturnsTheCommit(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, time.Minute, "a/x")
	e := h.expect("try a")[0]
	h.hear(e, voteFor(e, 7))
	later := h.queryStatus(h.only().ID, true).(*routing.Promise)
	h.pass(0)
	if outcomeOf(later.Respond) != shardpb.Outcome_OUTCOME_COMMITTED {
		t.Errorf("answered %v", later.Respond)
	}
}

func TestStepDownFailsStatusQueries(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	acquired := h.begin(1, time.Minute, "a/x")
	h.expect("try a")
	later := h.queryStatus(h.only().ID, true).(*routing.Promise)
	h.depose()
	var notLeader *consensus.NotLeaderError
	if !errors.As(later.Err, &notLeader) {
		t.Errorf("the status query was answered %v, %v", later.Respond, later.Err)
	}
	if acquired.err != routing.ErrLeaderChanged {
		t.Errorf("the acquire got %+v", acquired)
	}
}

// R13: if a waiting request joins a transaction that may not wait, a refusal does not end
// it, in either order of the two events.
func TestR13WaitThatJoinedARequestWithoutAWaitContinues(t *testing.T) {
	for name, joinFirst := range map[string]bool{"before the refusal": true, "while the refusal is in the log": false} {
		t.Run(name, func(t *testing.T) {
			h := newHomeRig(t)
			h.create(1, time.Hour, 0)
			try := h.begin(1, 0, "a/x", "z/x")
			sent := h.expect("try a", "try z")
			var wait *reply
			if joinFirst {
				wait = h.begin(1, 10*time.Second, "a/x", "z/x")
			}
			h.refuses(sent[0])
			if !joinFirst {
				wait = h.begin(1, 10*time.Second, "a/x", "z/x")
			}
			h.pass(routing.LeaderTimeout)
			if !try.heard || wait.heard {
				t.Fatalf("the try got %+v, the wait %+v", try, wait)
			}
			if got := h.only(); !got.MayWaitForLocks {
				t.Errorf("left is %+v", got)
			}
		})
	}
}

// No acknowledgment exceeds the maximum size of an entry, even if the lease had very many locks.
func TestAcknowledgmentsFitIntoEntries(t *testing.T) {
	h := newHomeRig(t)
	id := leaseID(1)
	var released []*leasepb.Grant
	for i := range 10_000 {
		released = append(released, &leasepb.Grant{Namespace: strings.Repeat("n", 128), Lock: fmt.Sprintf("%0512d", i), Permits: 1, Token: uint64(i), Lease: id[:]})
	}
	l := h.s.leader
	acks := splitTerminationAck(id, "far", released)
	l.coordinator.terminationAcks = append(l.coordinator.terminationAcks, acks...)
	for i := range 5 * maxAcksPerEntry {
		l.coordinator.resolvedIntentsAcks = append(l.coordinator.resolvedIntentsAcks, &leasepb.FinishedAck{Lease: id[:], Number: uint64(i), Namespaces: []string{strings.Repeat("n", 128)}})
		l.participant.unusedRemoteNamespaces = append(l.participant.unusedRemoteNamespaces, lease.EmptyRemoteLease{Lease: id, Namespace: strings.Repeat("n", 128)})
	}
	l.proposals = nil
	l.coordinator.proposeAcks()
	l.reportUnusedNamespaces()
	told := 0
	for _, p := range l.proposals {
		cmd, err := lease.DecodeCommand(p.Data)
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range cmd.GetRemoteLeasesDropped().GetAcks() {
			told += len(a.Released)
		}
	}
	for _, s := range h.sent {
		if _, err := lease.DecodeCommand(shardpb.MustMarshal(s.command)); err != nil {
			t.Error(err)
		}
	}
	if told != len(released) || len(l.proposals) < 15 || len(h.sent) != 5 || acks[len(acks)-1].More || !acks[0].More {
		t.Errorf("%d of %d released locks are acknowledged, in %d entries; %d leader requests", told, len(released), len(l.proposals), len(h.sent))
	}
}

// A repeated acquire of a lock in another group returns the owner and the time of the first grant.
func TestRepeatReturnsTheStoredOwner(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Minute, 0)
	id := leaseID(1)
	got := h.acquireRemote(id, "a")
	vote := h.vote(id, "a")
	vote.Grants[0].Owner, vote.Grants[0].AtUnixMs = "stored", 77
	h.answer(h.next(), vote)
	if r := got.result; len(r.GetGrants()) != 1 || r.Grants[0].Owner != "stored" || r.Grants[0].AtUnixMs != 77 {
		t.Errorf("answered %v", r)
	}
}
