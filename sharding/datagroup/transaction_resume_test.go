package datagroup

import (
	"testing"
	"time"

	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// changeLeader replaces the leader without a warning, and returns the requests of the new one.
func (h *homeRig) changeLeader(want ...string) []*sentRequest {
	h.t.Helper()
	h.depose()
	h.elect()
	h.resendWaitingAcquire()
	h.pass(0)
	return h.expect(want...)
}

// resendWaitingAcquire sends the acquire of the only transaction to a new leader, as its serving node does.
func (h *homeRig) resendWaitingAcquire() {
	t := h.only()
	for w := range h.s.State.WaitingAttempts {
		if h.s.State.TransactionOf(w.Lease, w.Attempt) == t.ID {
			cmd := h.acquire(1, "", 0, time.Hour)
			cmd.GetAcquire().Locks = t.Locks
			cmd.GetAcquire().Attempt = &leasepb.Attempt{
				Boot: w.Attempt.Boot, Id: w.Attempt.Number, SendCount: w.SendCount + 1,
			}
			h.do(cmd)
			return
		}
	}
	h.t.Fatal("no acquire waits")
}

// pivoting returns the queued Prepare of a transaction for a and z that has backed off to z.
func (h *homeRig) pivoting() *sentRequest {
	h.t.Helper()
	_, first := h.walking(time.Hour, "a/x", "z/x")
	h.votes(first, 7)
	h.expect("queue z")
	h.pass(minWalkPatience)
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	return h.expect("abort a", "abort z", "queue z")[2]
}

// walkAfterPivot lets a pivot fail, and returns the queued Prepare of the next walk, which has an intent in a.
func (h *homeRig) walkAfterPivot(pivot *sentRequest) *sentRequest {
	h.t.Helper()
	h.votes(pivot, 8)
	h.refuses(h.expect("try a")[0])
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	h.votes(h.expect("abort z", "queue a")[1], 9)
	return h.expect("queue z")[0]
}

// expectBackOffAfter checks for how long a walk keeps its intent in a while it waits in z.
func (h *homeRig) expectBackOffAfter(patience time.Duration) {
	h.t.Helper()
	h.pass(patience - time.Millisecond)
	h.expect()
	h.pass(time.Millisecond)
	h.expect("abort a", "abort z", "queue z")
}

func (h *homeRig) expectSameRound(before, after *sentRequest) {
	h.t.Helper()
	was, is := before.command.GetPrepare().Transaction.Number, after.command.GetPrepare().Transaction.Number
	if decided := h.decided(); is != was || len(decided) > 0 {
		h.t.Fatalf("round %d follows round %d, after the decisions %v", is, was, decided)
	}
}

func TestR17NewLeaderContinuesAPivot(t *testing.T) {
	h := newHomeRig(t)
	before := h.pivoting()
	h.refuses(h.changeLeader("try z")[0])
	again := h.expect("queue z")[0]
	h.expectSameRound(before, again)
	h.pass(time.Minute)
	h.expect() // it has no intents
	h.votes(again, 8)
	h.votes(h.expect("try a")[0], 9)
	h.expectDecision(leasepb.Verdict_VERDICT_COMMIT)
}

func TestR17NewLeaderContinuesAWalk(t *testing.T) {
	h := newHomeRig(t)
	_, first := h.walking(time.Minute, "a/x", "z/x")
	h.refuses(h.changeLeader("try a")[0])
	h.votes(h.expect("queue a")[0], 7)
	h.expect("queue z")
	h.votes(h.changeLeader("try a")[0], 7)
	again := h.expect("queue z")[0]
	h.expectSameRound(first, again)
	h.votes(again, 8)
	h.expectDecision(leasepb.Verdict_VERDICT_COMMIT)
}

// If a lock of the home group is blocked, the walk begins without a restart.
func TestR17NewLeaderContinuesTheFirstRoundIfItIsAWalk(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.grant(2, "x", time.Hour)
	h.begin(1, time.Minute, "jobs/x", "z/x")
	first := h.expect("queue jobs")[0]
	h.do(first.command)
	probe := h.changeLeader("try jobs")[0]
	h.answer(probe, h.do(probe.command).result)
	h.expectSameRound(first, h.expect("queue jobs")[0])
	if queue := h.view("x").Queue; len(queue) != 1 {
		t.Errorf("the queue is %v", queue)
	}
}

// The earlier leader may have left intents in z, which must not stay for as long as a is down.
func TestR17ResumedRoundRestartsIfItsFirstGroupIsDown(t *testing.T) {
	h := newHomeRig(t)
	h.walking(time.Minute, "a/x", "z/x")
	h.fail(h.changeLeader("try a")[0])
	h.pass(transactionRetryPause)
	h.expectDecision(leasepb.Verdict_VERDICT_RESTART)
	h.expect("queue a")
}

func TestR17FailedPrepareKeepsItsRoundAndItsDeadline(t *testing.T) {
	for name, end := range map[string]func(*homeRig, *sentRequest){
		"no response": (*homeRig).fail, "replaced by a late Prepare": (*homeRig).refuses,
	} {
		t.Run(name, func(t *testing.T) {
			h := newHomeRig(t)
			pivot := h.pivoting()
			end(h, pivot)
			h.pass(10*time.Second - minWalkPatience)
			again := h.expect("queue z")[0]
			h.expectSameRound(pivot, again)

			walk := h.walkAfterPivot(again)
			end(h, walk)
			h.pass(time.Second)
			h.expectSameRound(walk, h.expect("queue z")[0])
			h.expectBackOffAfter(9 * time.Second)
		})
	}
}

func TestR17AgeAndPatienceOutlastTheLeader(t *testing.T) {
	for name, beforeChange := range map[string]func(*homeRig){
		"crash after a checkpoint": func(*homeRig) {},
		"transfer": func(h *homeRig) {
			h.s.Query(h.now, h.now, routing.CheckpointQuery{})
			h.pass(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHomeRig(t)
			h.pivoting()
			h.pass(time.Minute - minWalkPatience)
			used := 20 * time.Second
			if name == "transfer" {
				h.pass(time.Second) // no checkpoint is due yet
				used += time.Second
			}
			age := h.s.leader.coordinator.sortedAttempts()[0].age(h.now)
			beforeChange(h)
			h.refuses(h.changeLeader("try z")[0])
			h.walkAfterPivot(h.expect("queue z")[0])

			h.pass(20 * time.Second)
			h.pass(used - 20*time.Second)
			beforeChange(h)
			h.votes(h.changeLeader("try a")[0], 9)
			h.expect("queue z")
			h.expectBackOffAfter(age - used)
		})
	}
}

// A transaction that waits for an hour without intents costs few entries, and the log has most of its age.
func TestCheckpointsOfAWaitingRoundGetRarer(t *testing.T) {
	h := newHomeRig(t)
	h.pivoting()
	const waited = 50 * time.Minute
	for range waited / time.Second {
		h.pass(time.Second)
	}
	count := 0
	for _, cmd := range h.proposed {
		count += len(cmd.GetCheckpointTimers().GetRounds())
	}
	if age := h.only().Round.Age; count > 30 || age < waited*3/4 || age > waited+minWalkPatience {
		t.Errorf("after %d checkpoints, the log has the age %v", count, age)
	}
}
