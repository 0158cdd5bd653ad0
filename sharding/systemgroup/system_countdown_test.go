package systemgroup

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// countdownRig runs the leader of a system group on a clock that the test sets.
type countdownRig struct {
	*StateMachine
	t   *testing.T
	now time.Duration
}

func newCountdownRig(t *testing.T, pause time.Duration) *countdownRig {
	r := &countdownRig{StateMachine: testSystem(routing.NewTopologyCache()), t: t, now: time.Second}
	r.bootstrapTemplate.GrantPauseMs = pause.Milliseconds()
	for _, n := range r.bootstrapTemplate.Nodes {
		n.Format = lease.Format
	}
	r.StartLeading(r.now, 1)
	r.pass(0)
	return r
}

// pass advances the clock, and applies all commands that become due.
func (r *countdownRig) pass(d time.Duration) {
	r.now += d
	for {
		proposals, _ := r.CollectProposals(r.now, 0)
		if len(proposals) == 0 {
			return
		}
		for _, p := range proposals {
			applyAll(r.StateMachine, p.Data)
			p.Done(&shardpb.SystemApplied{}, nil)
		}
	}
}

func (r *countdownRig) queryCheckpoint() *routing.Promise {
	r.t.Helper()
	promise, isPending := r.Query(r.now, r.now, routing.CheckpointQuery{}).(*routing.Promise)
	if !isPending || promise.IsSettled {
		r.t.Fatal("the query does not wait for a checkpoint")
	}
	return promise
}

func (r *countdownRig) replaceLeader() {
	term := r.term
	r.StopLeading()
	r.StartLeading(r.now, term+1)
	r.pass(0)
}

func (r *countdownRig) rotateLeaseKey(grace time.Duration) {
	rotation := &shardpb.RotateLeaseKey{Number: 1, Secret: testLeaseKey(1), GraceMs: grace.Milliseconds()}
	cmd := &shardpb.SystemCommand{Op: &shardpb.SystemCommand_RotateLeaseKey{RotateLeaseKey: rotation}}
	applyAll(r.StateMachine, shardpb.MustMarshal(cmd))
	r.pass(0)
}

// R25: everything that the system group's leader measures ends on time, however often the leadership is handed over.
func TestR25CountdownsContinueOverHandOvers(t *testing.T) {
	const length, step = leaderPinDuration, 7 * time.Second
	r := newCountdownRig(t, length)
	applyAll(r.StateMachine, shardpb.MustMarshal(NewLeaderPin(1)))
	r.rotateLeaseKey(length)
	running := func() [3]int {
		return [3]int{len(r.State.GrantPauses), len(r.State.OldLeaseKeys), len(r.State.LeaderPins)}
	}
	end := r.now + length
	for r.now+step < end {
		r.pass(step)
		promise := r.queryCheckpoint()
		if r.pass(0); !promise.IsSettled || promise.Err != nil {
			t.Fatalf("the checkpoints are applied, and the query has %+v", promise)
		}
		r.replaceLeader()
	}
	if r.pass(end - r.now - time.Millisecond); running() != [3]int{1, 1, 1} {
		t.Fatalf("pauses, old keys and pins just before their end: %v", running())
	}
	if r.pass(time.Millisecond); running() != [3]int{} {
		t.Errorf("pauses, old keys and pins at their end: %v", running())
	}
	if _, isPending := r.Query(r.now, r.now, routing.CheckpointQuery{}).(*routing.Promise); isPending {
		t.Error("a hand-over waits although nothing counts down")
	}
}

// The checkpoint of a grace does not shorten a longer one, whichever of the two entries comes first.
func TestR25CheckpointKeepsAnExtendedGrace(t *testing.T) {
	for _, isCheckpointLate := range []bool{false, true} {
		r := newCountdownRig(t, 0)
		r.rotateLeaseKey(time.Minute)
		r.pass(50 * time.Second)
		checkpoint := shardpb.MustMarshal(r.checkpointCommands(r.now)[0])
		if !isCheckpointLate {
			applyAll(r.StateMachine, checkpoint)
		}
		r.rotateLeaseKey(2 * time.Minute)
		if isCheckpointLate {
			applyAll(r.StateMachine, checkpoint)
		}
		r.replaceLeader()
		if r.pass(2*time.Minute - time.Millisecond); len(r.State.OldLeaseKeys) != 1 {
			t.Errorf("late checkpoint %v: the key is forgotten early", isCheckpointLate)
		}
	}
}

func TestHandOverDoesNotWaitForAHungLog(t *testing.T) {
	r := newCountdownRig(t, time.Minute)
	promise := r.queryCheckpoint()
	if _, wake := r.CollectProposals(r.now, 0); promise.IsSettled || wake > r.now+routing.MaxCheckpointDelay {
		t.Fatalf("the query has %+v, and the leader wakes at %v", promise, wake)
	}
	if r.CollectProposals(r.now+routing.MaxCheckpointDelay, 0); !promise.IsSettled {
		t.Error("the query still waits")
	}
	promise = r.queryCheckpoint()
	if r.StopLeading(); promise.Err == nil {
		t.Error("the query outlives the leadership")
	}
}
