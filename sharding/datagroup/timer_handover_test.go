package datagroup

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// handOver changes the leader as a planned transfer does.
func (r *rig) handOver() {
	r.t.Helper()
	r.transferredTo = 0
	if err := routing.TransferLeadership(r, 2); err != nil {
		r.t.Fatal(err)
	}
	if r.pass(0); r.transferredTo != 2 {
		r.t.Fatal("the leadership was not transferred")
	}
	r.replaceLeader()
}

// R25: every timer ends on time, neither earlier nor later, however often the leadership is handed over.
func TestR25TimersCountDownOverHandOvers(t *testing.T) {
	const length, step = lease.KeyRetention, 4 * time.Second
	// start begins a timer of that length. The function that it returns acts as the client does after each step.
	for name, start := range map[string]func(r *rig) (isRunning func() bool){
		"the TTL of a silent lease": func(r *rig) func() bool {
			r.create(1, length, 0)
			return func() bool { return r.isAlive(1) }
		},
		"the TTL of a renewed lease": func(r *rig) func() bool {
			r.create(1, length, 0)
			r.pass(10 * time.Second)
			r.keepAlive(1)
			return func() bool { return r.isAlive(1) }
		},
		"the promise of a silent lease": func(r *rig) func() bool {
			r.create(1, length, 0)
			r.changeTTL(1, 30*time.Second)
			r.commit()
			return func() bool { return r.isAlive(1) }
		},
		"the promise of a renewed lease": func(r *rig) func() bool {
			r.create(1, length, 0)
			r.changeTTL(1, 30*time.Second)
			r.commit()
			lastKeepaliveAt := r.now + length - 30*time.Second
			return func() bool {
				if r.now <= lastKeepaliveAt {
					r.keepAlive(1)
				}
				return r.isAlive(1)
			}
		},
		"a lock-delay": func(r *rig) func() bool {
			r.grant(1, "x", time.Hour)
			r.do(forceRelease("x", length))
			return func() bool { return r.view("x").InLockDelay }
		},
		"a remembered key": func(r *rig) func() bool {
			cmd := r.acquire(1, "x", time.Hour, 0)
			cmd.Key = &leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)}
			r.do(cmd)
			r.sleep(agingInterval) // until its retention starts
			return func() bool { return r.s.State.Stats().IdempotencyKeys > 0 }
		},
		"a wait": func(r *rig) func() bool {
			r.grant(1, "x", time.Hour)
			r.create(2, time.Hour, 0)
			cmd, waitEnd := r.acquire(2, "x", 0, length), r.now+length
			send := func() *reply { // as the serving node does
				cmd.GetAcquire().Attempt.SendCount++
				cmd.GetAcquire().WaitMs = (waitEnd - r.now).Milliseconds()
				return r.do(cmd)
			}
			call := send()
			return func() bool {
				if call.err != nil {
					call = send()
				}
				return !call.heard || call.code() != leasepb.Code_LOCK_HELD
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			isRunning := start(r)
			end := r.now + length
			for r.now+step < end {
				r.pass(step)
				isRunning()
				if r.handOver(); !isRunning() {
					t.Fatalf("it has ended %v early", end-r.now)
				}
			}
			if r.pass(end - r.now - time.Millisecond); !isRunning() {
				t.Fatal("it has ended early")
			}
			if r.pass(2 * wakeGranularity); isRunning() {
				t.Error("it has not ended on time")
			}
		})
	}
}

// S3: a lease that is renewed between its checkpoint and the transfer gets its full TTL from the next leader.
func TestR25KeepaliveDuringAHandOver(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Minute, 0)
	r.pass(10 * time.Second)
	r.Query(routing.CheckpointQuery{}, func(any, error) {})
	if r.pass(0); r.checkpoints() != 1 {
		t.Fatalf("proposed %v", r.proposed)
	}
	promised := r.keepAlive(1).ExpiresIn
	r.replaceLeader()
	if r.pass(promised - time.Millisecond); promised != time.Minute || !r.isAlive(1) {
		t.Errorf("the lease was promised %v, and is alive: %v", promised, r.isAlive(1))
	}
}

// A lease that was renewed just now costs no entries.
func TestHandOverSkipsFreshLeases(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Minute, 0)
	r.pass(10 * time.Second)
	r.keepAlive(1)
	r.pass(maxRepeatedTime - time.Millisecond)
	if r.handOver(); r.checkpoints() != 0 {
		t.Errorf("proposed %v", r.proposed)
	}
}
