package datagroup

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// afterFinishDelay is a time after which a delayed Finish is due.
const afterFinishDelay = finishDelay + finishGranularity

// newEarlyRig returns a home group in the newest format.
func newEarlyRig(t *testing.T) *homeRig {
	h := newHomeRig(t)
	h.do(&leasepb.Command{Format: lease.Format, Op: &leasepb.Command_ContinueUnfinished{
		ContinueUnfinished: &leasepb.ContinueUnfinished{},
	}})
	return h
}

// multiLock returns the first send of an acquire of jobs/x, a/x and z/x that creates lease n.
func (h *homeRig) multiLock(n int, wait time.Duration) *leasepb.Command {
	cmd := h.acquire(n, "x", time.Hour, wait)
	a := cmd.GetAcquire()
	a.Attempt.SendCount, cmd.Request = 1, a.Attempt
	for _, name := range []string{"a", "z"} {
		a.Locks = append(a.Locks, &leasepb.LockRequest{Namespace: h.namespaceNamed(name), Lock: "x", Permits: 1})
	}
	return cmd
}

func withTestKey(cmd *leasepb.Command) *leasepb.Command {
	hash := bytes.Repeat([]byte{1}, len(lease.KeyHash{}))
	cmd.Key = &leasepb.IdempotencyKey{Hash: hash, BodyHash: hash}
	return cmd
}

// earlyCall is a call whose acquire has begun with an early round.
type earlyCall struct {
	reply
	id     lease.TransactionID
	a, z   *sentRequest // the Prepares
	cancel func(linkLost bool)
}

// serveOnce sends a command as another node does. The test fails if the call gets a second response.
func (h *homeRig) serveOnce(cmd *leasepb.Command) *earlyCall {
	c := &earlyCall{}
	c.cancel = h.s.ServeCommand(h.rig, shardpb.MustMarshal(cmd), 0, func(response proto.Message, err error) {
		if c.heard {
			h.t.Errorf("a second response: %v, %v", response, err)
		}
		c.result, _ = response.(*leasepb.Result)
		c.heard, c.err = true, err
	})
	return c
}

// beginEarly sends a command from multiLock, and checks that its Prepares precede its entry.
func (h *homeRig) beginEarly(cmd *leasepb.Command) *earlyCall {
	h.t.Helper()
	c := h.serveOnce(cmd)
	h.turn(0)
	if len(h.log) > 0 || c.heard {
		h.t.Fatalf("%d entries and the response %+v precede the votes", len(h.log), c.reply)
	}
	sent := h.expect("try a", "try z")
	if format := sent[0].command.Format; format != lease.Format {
		h.t.Errorf("the Prepare has format %d, whose rules know no early rounds", format)
	}
	c.a, c.z, c.id = sent[0], sent[1], lease.TransactionIDOf(sent[0].command.GetPrepare().Transaction)
	return c
}

// proposeWithVotes delivers both votes. The entry is then proposed, but not applied.
func (h *homeRig) proposeWithVotes(c *earlyCall) {
	h.hear(c.a, voteFor(c.a, 7))
	h.hear(c.z, voteFor(c.z, 8))
	h.turn(0)
}

func (h *homeRig) commitEarly(cmd *leasepb.Command) *earlyCall {
	h.t.Helper()
	c := h.beginEarly(cmd)
	h.proposeWithVotes(c)
	h.pass(0)
	h.expectGranted(c)
	return c
}

func (h *homeRig) expectGranted(c *earlyCall) {
	h.t.Helper()
	if g := c.result.GetGrants(); c.code() != leasepb.Code_OK || len(g) != 3 || g[1].Token != 7 || g[2].Token != 8 {
		h.t.Fatalf("got %+v, want the grants with the voted tokens", c.reply)
	}
}

func (h *homeRig) expectOutcome(c *earlyCall, want shardpb.Outcome) {
	h.t.Helper()
	if got := h.queryStatus(c.id, false); outcomeOf(got) != want {
		h.t.Fatalf("the round is reported as %v, want %v", got, want)
	}
}

// expectAborted checks that the round is over, and that both participants are notified.
func (h *homeRig) expectAborted(c *earlyCall) {
	h.t.Helper()
	for _, e := range h.expect("abort a", "abort z") {
		if got := lease.TransactionIDOf(e.command.GetFinish().Transaction); got != c.id {
			h.t.Errorf("aborted %v, want %v", got, c.id)
		}
	}
	h.expectOutcome(c, shardpb.Outcome_OUTCOME_NONE)
}

// acknowledge expects commands, and responds to each with OK.
func (h *homeRig) acknowledge(want ...string) {
	h.t.Helper()
	for _, e := range h.expect(want...) {
		h.answer(e, &leasepb.Result{})
	}
}

// reportUnused applies a participant's report that lease 1 has released the locks of a round.
func (h *homeRig) reportUnused(c *earlyCall, name string) {
	id := leaseID(1)
	report := &leasepb.EmptyRemoteLease{Lease: id[:], Namespace: h.namespaceNamed(name), DecisionNumber: c.id.Number}
	h.do(unlistCommand([]*leasepb.EmptyRemoteLease{report}))
}

// freezeNamespace begins a move, and returns the command that thaws the namespace.
func (h *homeRig) freezeNamespace(namespace string) (thaw *leasepb.Command) {
	h.t.Helper()
	hash := lease.HashNamespace(namespace)
	move := &leasepb.Move{Number: 1, Ranges: []*leasepb.HashRange{{First: hash, Last: hash}}}
	r := h.do(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}})
	if r.code() != leasepb.Code_OK {
		h.t.Fatalf("freeze: %+v", r)
	}
	return &leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}}
}

func TestR44OneEntryCommits(t *testing.T) {
	h := newEarlyRig(t)
	before := h.index
	c := h.beginEarly(h.multiLock(1, 0))
	h.expectOutcome(c, shardpb.Outcome_OUTCOME_PENDING)
	h.votes(c.a, 7)
	h.votes(c.z, 8)
	h.expectGranted(c)
	h.expectOutcome(c, shardpb.Outcome_OUTCOME_COMMITTED)
	if h.index != before+1 || len(h.view("x").Holders) != 1 {
		t.Errorf("%d entries, and the lock is %v", h.index-before, h.view("x"))
	}
	if len(h.s.checkedCommands) > 0 {
		t.Error("the shard keeps a command that was never appended")
	}
}

func TestR44RoundIsPendingUntilItsEntryIsApplied(t *testing.T) {
	h := newEarlyRig(t)
	c := h.beginEarly(h.multiLock(1, 0))
	h.proposeWithVotes(c)
	h.expectOutcome(c, shardpb.Outcome_OUTCOME_PENDING)
	h.loseOutcomes()
	h.expectOutcome(c, shardpb.Outcome_OUTCOME_PENDING)
	h.expect()
	if !errors.Is(c.err, consensus.ErrOutcomeUnknown) {
		t.Errorf("got %+v", c.reply)
	}
}

func TestR44RefusedProposalAbortsTheRound(t *testing.T) {
	h := newEarlyRig(t)
	c := h.beginEarly(h.multiLock(1, 0))
	h.proposeWithVotes(c)
	h.refuse()
	h.expectAborted(c)
	if !routing.CertainlyNotDone(c.err) {
		t.Errorf("got %+v", c.reply)
	}
}

func TestR44EachCopyHasItsOwnNumber(t *testing.T) {
	h := newEarlyRig(t)
	cmd := h.multiLock(1, 0)
	first := h.beginEarly(cmd)
	h.depose()
	h.elect()
	h.pass(0)
	if second := h.beginEarly(cmd); second.id == first.id {
		t.Errorf("both rounds are %v", first.id)
	}
	h.expectOutcome(first, shardpb.Outcome_OUTCOME_NONE)
}

func TestR44TicketPrecedesThePrepares(t *testing.T) {
	h := newEarlyRig(t)
	c := h.beginEarly(h.multiLock(1, 0))
	hash := lease.HashNamespace(h.namespaceNamed("a"))
	lost := &leasepb.EndLostLeases{Ranges: []*leasepb.HashRange{{First: hash, Last: hash}}}
	h.do(&leasepb.Command{Op: &leasepb.Command_EndLostLeases{EndLostLeases: lost}})
	h.grant(2, "other", time.Hour) // advances the counter
	h.proposeWithVotes(c)
	h.pass(0)
	h.expect("abort a", "abort z", "try a", "try z")
	if c.heard || h.only().ID == c.id {
		t.Errorf("votes from before the loss of their group count: %+v", c.reply)
	}
}

func TestR44BackupHoldsTheVotesBack(t *testing.T) {
	h := newEarlyRig(t)
	c := h.beginEarly(h.multiLock(1, 0))
	h.mustBackUp(1, hold)
	h.proposeWithVotes(c)
	if !h.mustBackUp(1, hold).NoCommitPending {
		t.Error("the backup waits for an entry that must not commit")
	}
	h.pass(0)
	h.expectOutcome(c, shardpb.Outcome_OUTCOME_PENDING)
	h.mustBackUp(1, snapshotStep, resumeStep)
	h.pass(0)
	h.expectGranted(c)
	h.expect("commit a", "commit z")
}

func TestR44BackupWaitsForProposedVotes(t *testing.T) {
	h := newEarlyRig(t)
	h.proposeWithVotes(h.beginEarly(h.multiLock(1, 0)))
	if h.mustBackUp(1, hold).NoCommitPending {
		t.Error("the backup continues while a commit is in the log")
	}
	h.commit()
	if !h.mustBackUp(1, hold).NoCommitPending {
		t.Error("the backup waits for a commit that is applied")
	}
}

func TestR44RefusalEndsATry(t *testing.T) {
	h := newEarlyRig(t)
	c := h.beginEarly(h.multiLock(1, 0))
	h.refuses(c.a)
	if d := h.expectDecision(leasepb.Verdict_VERDICT_ABORT); d.Transaction.Number != c.id.Number {
		t.Errorf("decided %v, want the number of %v", d, c.id)
	}
	h.expect("abort z")
	if c.code() != leasepb.Code_LOCK_HELD || len(c.result.BlockingLocks) != 1 {
		t.Errorf("got %+v", c.reply)
	}
}

// Both participants refuse before the entry is applied. The leader proposes it only once.
func TestR44RefusedWaitContinuesWithAWalk(t *testing.T) {
	h := newEarlyRig(t)
	c := h.beginEarly(h.multiLock(1, time.Minute))
	h.hear(c.a, &leasepb.Result{Code: leasepb.Code_LOCK_HELD})
	h.hear(c.z, &leasepb.Result{Code: leasepb.Code_LOCK_HELD})
	if proposed := h.turn(0); len(proposed) != 1 {
		t.Fatalf("proposed %v", proposed)
	}
	h.pass(0)
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	h.expect("queue a")
	h.expectOutcome(c, shardpb.Outcome_OUTCOME_NONE)
}

func TestR44SlowParticipantIsNotAskedAgain(t *testing.T) {
	h := newEarlyRig(t)
	c := h.beginEarly(h.multiLock(1, 0))
	h.votes(c.a, 7)
	h.pass(earlyRoundPatience)
	h.expect()
	if h.only().ID != c.id || c.z.recalled {
		t.Fatalf("transaction %v does not continue round %v", h.only().ID, c.id)
	}
	h.votes(c.z, 8)
	h.expectGranted(c)
	h.acknowledge("commit a", "commit z")
	h.expectNothingLeft()
}

func TestR44QueryWithAbort(t *testing.T) {
	for _, want := range []shardpb.Outcome{shardpb.Outcome_OUTCOME_NONE, shardpb.Outcome_OUTCOME_COMMITTED} {
		h := newEarlyRig(t)
		c := h.beginEarly(h.multiLock(1, time.Minute))
		if want == shardpb.Outcome_OUTCOME_COMMITTED {
			h.proposeWithVotes(c)
		}
		var got proto.Message
		h.queryStatus(c.id, true).(routing.PendingResponse).Then(func(outcome proto.Message, _ error) { got = outcome })
		h.pass(0)
		if outcomeOf(got) != want {
			t.Fatalf("outcome %v, want %v", got, want)
		}
		if want == shardpb.Outcome_OUTCOME_COMMITTED {
			h.expectGranted(c)
			continue
		}
		h.expectAborted(c)
		if c.code() != leasepb.Code_LOCK_HELD {
			t.Errorf("got %+v", c.reply)
		}
	}
}

func TestR44ReplayAbortsItsRound(t *testing.T) {
	h := newEarlyRig(t)
	retry := h.beginEarly(withTestKey(h.multiLock(2, 0)))
	h.commitEarly(withTestKey(h.multiLock(1, 0)))
	h.votes(retry.a, 17)
	h.votes(retry.z, 18)
	h.expectAborted(retry)
	h.expectGranted(retry)
	if !retry.result.Replayed {
		t.Errorf("got %+v", retry.reply)
	}
}

func TestR44OvertakenAcquireAbortsItsRound(t *testing.T) {
	for name, overtake := range map[string]func(acquire *leasepb.Command) *leasepb.Command{
		"withdrawal": func(cmd *leasepb.Command) *leasepb.Command {
			cmd.Request = nil
			lease.MakeWithdrawal(withTestKey(cmd).GetAcquire())
			return cmd
		},
		"cancel": func(cmd *leasepb.Command) *leasepb.Command {
			a := cmd.GetAcquire()
			cmd.Op = &leasepb.Command_Cancel{Cancel: &leasepb.Cancel{
				Lease: a.Lease, Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "x"}, Attempt: a.Attempt,
				Reason: leasepb.CancelReason_CANCEL_CLIENT_GONE,
			}}
			return cmd
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newEarlyRig(t)
			cmd := h.multiLock(1, time.Minute)
			other := overtake(proto.CloneOf(cmd))
			cmd.Key = other.Key
			c := h.beginEarly(cmd)
			h.do(other)
			h.proposeWithVotes(c)
			h.pass(0)
			h.expectAborted(c)
			if !c.heard || c.code() == leasepb.Code_OK || len(h.view("x").Holders) > 0 {
				t.Errorf("got %+v, and the lock is %v", c.reply, h.view("x"))
			}
		})
	}
}

func TestR44CallerHearsOfTheEndOfTheLeadership(t *testing.T) {
	for name, begin := range map[string]func(h *homeRig) *earlyCall{
		"before the Prepares": func(h *homeRig) *earlyCall { return h.serveOnce(h.multiLock(1, 0)) },
		"before the votes":    func(h *homeRig) *earlyCall { return h.beginEarly(h.multiLock(1, 0)) },
		"before the proposal is collected": func(h *homeRig) *earlyCall {
			c := h.beginEarly(h.multiLock(1, 0))
			h.hear(c.a, &leasepb.Result{Code: leasepb.Code_LOCK_HELD})
			return c
		},
		"after the proposal": func(h *homeRig) *earlyCall {
			c := h.beginEarly(h.multiLock(1, 0))
			h.proposeWithVotes(c)
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newEarlyRig(t)
			c := begin(h)
			h.depose()
			if !routing.CertainlyNotDone(c.err) {
				t.Errorf("got %+v", c.reply)
			}
		})
	}
}

// An entry that is proposed can commit after the leadership has ended. The next leader then sends the Finish.
func TestR44EntryOutlivesItsLeader(t *testing.T) {
	h := newEarlyRig(t)
	c := h.beginEarly(h.multiLock(1, 0))
	h.proposeWithVotes(c)
	h.s.StopLeading()
	h.commit()
	h.expectGranted(c)
	h.elect()
	h.pass(0)
	h.acknowledge("commit a", "commit z")
	h.expectNothingLeft()
}

func TestR44CallerHearsOfAMove(t *testing.T) {
	h := newEarlyRig(t)
	c := h.beginEarly(h.multiLock(1, 0))
	unsent := h.serveOnce(h.multiLock(2, 0))
	h.freezeNamespace("jobs")
	h.pass(0)
	h.expect("abort a", "abort z")
	if c.code() != leasepb.Code_WRONG_GROUP || unsent.code() != leasepb.Code_WRONG_GROUP {
		t.Errorf("got %+v and %+v", c.reply, unsent.reply)
	}
	h.expectNothingLeft()
	h.depose()
}

// The home stays, and another namespace of the acquire leaves the group. It then needs a Prepare too.
func TestR44NamespaceLeavesDuringTheRound(t *testing.T) {
	h := newEarlyRig(t)
	leaving := "m"
	for !h.s.ownsNamespace(leaving) {
		leaving += "0"
	}
	cmd := h.multiLock(1, 0)
	a := cmd.GetAcquire()
	a.Locks = append(a.Locks, &leasepb.LockRequest{Namespace: leaving, Lock: "x", Permits: 1})
	h.beginEarly(cmd)
	h.freezeNamespace(leaving)
	h.pass(0)
	prepare := h.expect("try m")[0]
	h.queryStatus(h.only().ID, true)
	h.pass(0)
	h.expect("abort a", "abort m", "abort z")
	if !prepare.recalled {
		t.Error("the coordinator still waits for the vote")
	}
}

// S6: the locks of a caller that has left during the round are taken back.
func TestR44AbandonedCall(t *testing.T) {
	t.Run("granted", func(t *testing.T) {
		h := newEarlyRig(t)
		c := h.beginEarly(h.multiLock(1, time.Minute))
		c.cancel(false)
		h.proposeWithVotes(c)
		h.pass(0)
		var sent []string
		for range 10 {
			h.pass(time.Second)
			pending := h.sent
			h.sent = nil
			for _, e := range pending {
				sent = append(sent, e.words())
				h.answer(e, &leasepb.Result{})
			}
		}
		for _, name := range []string{"a", "z"} {
			if !slices.Contains(sent, "cancel "+name) && !slices.Contains(sent, "drop "+name) {
				t.Errorf("%s/x is not taken back: sent %q", name, sent)
			}
		}
		if len(h.view("x").Holders) > 0 {
			t.Errorf("the lock is %v", h.view("x"))
		}
	})
	t.Run("pending", func(t *testing.T) {
		h := newEarlyRig(t)
		c := h.beginEarly(h.multiLock(1, time.Minute))
		c.cancel(false)
		h.pass(earlyRoundPatience)
		h.pass(time.Second)
		h.expectAborted(c)
		h.expectNothingLeft()
	})
}

func TestR45FinishIsDelayed(t *testing.T) {
	h := newEarlyRig(t)
	c := h.commitEarly(h.multiLock(1, 0))
	h.pass(finishDelay - time.Millisecond)
	h.expect()
	h.pass(finishGranularity + time.Millisecond)
	for _, e := range h.expect("commit a", "commit z") {
		if finish := e.command.GetFinish(); finish.DecisionNumber != c.id.Number {
			t.Errorf("sent %v, want the number of %v", finish, c.id)
		}
		h.answer(e, &leasepb.Result{})
	}
	h.expectNothingLeft()
}

func TestR45FinishIsOmittedAfterARelease(t *testing.T) {
	h := newEarlyRig(t)
	h.reportUnused(h.commitEarly(h.multiLock(1, 0)), "a")
	h.pass(afterFinishDelay)
	h.acknowledge("commit z")
	h.expectNothingLeft()
}

func TestR45FinishWaitsLongerForAReleaseThatHasBegun(t *testing.T) {
	h := newEarlyRig(t)
	c := h.commitEarly(h.multiLock(1, 0))
	h.release(1, "x")
	h.pass(afterFinishDelay)
	h.expect()
	h.reportUnused(c, "a")
	h.pass(releasingFinishDelay)
	h.acknowledge("commit z")
	h.expectNothingLeft()
}

// A frozen lease lists nothing here. An acknowledgment would delete the record after the thaw, although no
// participant has applied the Finish.
func TestR45FinishIsOmittedOnlyWithTheRecord(t *testing.T) {
	h := newEarlyRig(t)
	c := h.commitEarly(h.multiLock(1, 0))
	thaw := h.freezeNamespace("jobs")
	h.now += afterFinishDelay
	h.propose(thaw)
	h.pass(0)
	h.expect("commit a", "commit z")
	h.expectOutcome(c, shardpb.Outcome_OUTCOME_COMMITTED)
}

func TestR45EndOfTheLeaseSendsTheFinish(t *testing.T) {
	h := newEarlyRig(t)
	h.commitEarly(h.multiLock(1, 0))
	h.do(endOf(leaseID(1)))
	finishes := h.expect("commit a", "commit z")
	h.pass(afterFinishDelay)
	h.expect()
	for _, e := range finishes {
		h.answer(e, &leasepb.Result{})
	}
	h.acknowledge("drop a", "drop z")
	h.expectNothingLeft()
}

// A late copy of an acquire can create the lease again while the Finish of its first round is still delayed.
func TestR45LeaseIsCreatedAgainDuringTheDelay(t *testing.T) {
	h := newEarlyRig(t)
	cmd := h.multiLock(1, 0)
	first := h.commitEarly(cmd)
	h.release(1, "x")
	h.reportUnused(first, "a")
	h.reportUnused(first, "z")
	h.commitEarly(cmd)
	h.pass(afterFinishDelay)
	for _, e := range h.sent {
		h.answer(e, &leasepb.Result{})
	}
	h.expectNothingLeft()
}

// R30: a Cancel that meets an intent waits for the Finish at the participant's leader. If the leadership ends first,
// the result is RESERVED, and the lock has not been taken back.
func TestR30WithdrawalIsNotDoneWhileALockIsReserved(t *testing.T) {
	h := newEarlyRig(t)
	h.commitEarly(withTestKey(h.multiLock(1, 0)))
	withdrawal := withTestKey(h.multiLock(2, 0))
	lease.MakeWithdrawal(withdrawal.GetAcquire())
	withdrawn := h.do(withdrawal)
	h.pass(0)
	cancels := h.sent
	if len(cancels) != 2 {
		t.Fatalf("sent %d commands, want a Cancel to each other namespace", len(cancels))
	}
	h.answer(cancels[0], &leasepb.Result{})
	h.answer(cancels[1], &leasepb.Result{Code: leasepb.Code_RESERVED})
	if !errors.Is(withdrawn.err, routing.ErrLeaderChanged) {
		t.Errorf("got %+v, want an error that makes the node send the withdrawal again", withdrawn)
	}
}
