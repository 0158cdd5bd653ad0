package datagroup

import (
	"fmt"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// newShortenedRig returns a shard in which lease 1 holds the lock x. Its holder was promised an hour, and has
// shortened the TTL to 30 s.
func newShortenedRig(t *testing.T) *rig {
	r := newRig(t)
	r.create(1, time.Hour, 0)
	r.do(r.acquire(1, "x", 0, 0))
	r.changeTTL(1, 30*time.Second)
	r.commit()
	return r
}

func forceRelease(lock string, delay time.Duration) *leasepb.Command {
	return &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{
		Lock: &leasepb.LockRef{Namespace: "jobs", Lock: lock}, LockDelayMs: new(delay.Milliseconds()),
	}}}
}

func (r *rig) closedFor(lock string) time.Duration {
	return time.Duration(r.view(lock).LockDelayLeftMs) * time.Millisecond
}

// S3: whichever of its entries a leader commits before it fails, the lease outlives every response to its holder.
func TestR6ShorterTTLAtAnyTimeKeepsPromises(t *testing.T) {
	for silence := time.Second; silence < 30*time.Second; silence += 3 * time.Second {
		for committed := range 3 {
			r := newRig(t)
			r.create(1, 2*time.Minute, 0)
			r.changeTTL(1, time.Minute)
			r.commit()
			r.renewFor(1, 105*time.Second)
			reliedOnUntil := r.now + r.keepAlive(1).ExpiresIn
			r.now += silence // the first promise ends after 15 s
			r.changeTTL(1, time.Second)
			log := r.log
			r.log = log[:min(committed, len(log))]
			r.commit()
			r.depose()
			r.elect()
			if r.pass(reliedOnUntil - r.now - time.Millisecond); !r.isAlive(1) {
				t.Errorf("shortened after %v, %d of %d entries committed: the lease expired early", silence, committed, len(log))
			}
		}
	}
}

func TestR6PromiseCountsDownAcrossLeaders(t *testing.T) {
	r := newShortenedRig(t)
	promisedUntil := r.now + time.Hour
	for range 5 {
		r.renewFor(1, 10*time.Minute)
		r.depose()
		r.elect()
		if got, want := r.keepAlive(1).ExpiresIn, promisedUntil-r.now; got != want {
			t.Fatalf("the new leader promises %v, want %v", got, want)
		}
	}
	r.renewFor(1, 11*time.Minute)
	r.proposed = nil
	if r.renewFor(1, 10*time.Minute); r.s.State.HasPromise(leaseID(1)) || len(r.proposed) > 0 {
		t.Errorf("the promise is over, and the leader still proposes %v", r.proposed)
	}
}

// The checkpoint of an old promise must not lower the promise of a change that precedes it in the log.
func TestR6NoCheckpointOfAPromiseBehindAChangeOfTTL(t *testing.T) {
	r := newRig(t)
	r.create(1, 2*time.Minute, 0)
	r.changeTTL(1, time.Minute)
	r.commit()
	r.now += 29 * time.Second
	r.keepAlive(1)
	r.changeTTL(1, time.Hour)
	r.now += 2 * time.Second
	if cmds := r.turn(0); len(cmds) > 0 {
		t.Errorf("proposed %v while the change is open", cmds)
	}
}

// A cancelled move restarts the timer from the old promise, and a checkpoint from before is applied behind it.
func TestR6CheckpointOfAPromiseBehindAThaw(t *testing.T) {
	r := newShortenedRig(t)
	jobs := lease.HashNamespace("jobs")
	move := &leasepb.Move{Number: 7, Ranges: []*leasepb.HashRange{{First: jobs, Last: jobs}}}
	r.now += 14 * time.Second
	r.keepAlive(1)
	r.propose(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}})
	r.propose(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}})
	r.now += time.Second
	if cmds := r.turn(0); len(cmds) != 1 || len(cmds[0].GetCheckpointTimers().GetPromises()) != 1 {
		t.Fatalf("proposed %v", cmds)
	}
	late := r.log[2:]
	r.log = r.log[:2]
	r.commit()
	if o := r.renew(1); o.Outcome != shardpb.Renewed_RENEWED_EXPIRING {
		t.Fatalf("renewed before the checkpoint is applied: %+v", o)
	}
	r.log = late
	r.commit()
	told := r.keepAlive(1).ExpiresIn
	if want := time.Hour - 15*time.Second; told != want {
		t.Errorf("the keepalive promises %v, want %v", told, want)
	}
	r.replaceLeader()
	if r.pass(told - time.Millisecond); !r.isAlive(1) {
		t.Error("S3: the lease expired early")
	}
}

// A new leader must not promise more than the log keeps once the lease is renewed.
func TestR25NewerPromiseBoundsAnOlderCheckpoint(t *testing.T) {
	tm := &leaderTimer[lease.ID]{}
	tm.setDuration(0, lease.TimerChange{Duration: time.Second, Promised: time.Minute, Remaining: time.Hour})
	if tm.expiresAt != time.Minute {
		t.Errorf("the timer runs for %v, want 1m", tm.expiresAt)
	}
}

func TestR14ForcedDelayCoversThePromise(t *testing.T) {
	id := leaseID(1)
	forceEnd := func(_ string, delay time.Duration) *leasepb.Command {
		end := &leasepb.EndLease{Lease: id[:], Forced: true, LockDelayMs: new(delay.Milliseconds())}
		return &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: end}}
	}
	for _, c := range []struct{ after, requested, want time.Duration }{
		{0, 30 * time.Second, time.Hour},
		{45 * time.Minute, 30 * time.Second, 15 * time.Minute},
		{2 * time.Hour, 30 * time.Second, 30 * time.Second},
		{0, 2 * time.Hour, 2 * time.Hour},
		{0, 5 * time.Second, 5 * time.Second},
	} {
		for name, force := range map[string]func(string, time.Duration) *leasepb.Command{"lock": forceRelease, "lease": forceEnd} {
			t.Run(fmt.Sprintf("%s with %v after %v", name, c.requested, c.after), func(t *testing.T) {
				r := newShortenedRig(t)
				r.renewFor(1, c.after)
				r.do(force("x", c.requested))
				if got := r.closedFor("x"); got != c.want {
					t.Errorf("the lock is closed for %v, want %v", got, c.want)
				}
			})
		}
	}
}

// Only the home group knows what the holder of a lock in another group was promised.
func TestR14ForcedDelayCoversThePromiseOfAnotherGroup(t *testing.T) {
	h := newHomeRig(t)
	h.finish(1, 5, "x", h.reserves(1, 5, "x"))
	h.do(forceRelease("x", 30*time.Second))
	h.pass(0)
	sent := h.expect("lost locks")[0]

	id := leaseID(1)
	sent.command.GetNoteLostLocks().Locks[0].Lease = id[:]
	h.answer(sent, newShortenedRig(t).do(sent.command).result)
	if got := h.closedFor("x"); got != time.Hour {
		t.Errorf("the lock is closed for %v, want 1h", got)
	}
}

func TestR14ForcedReleaseWaitsForAHolderOfAnotherGroup(t *testing.T) {
	h := newHomeRig(t)
	h.finish(1, 5, "x", h.reserves(1, 5, "x"))
	force := forceRelease("x", 0)
	force.GetForceRelease().LockDelayMs = nil
	h.do(force)
	h.pass(0)
	sent := h.expect("lost locks")[0]
	if sent.command.Format != lease.Format {
		t.Errorf("the note has format %d, so a home group that lags would report no delay", sent.command.Format)
	}

	id := leaseID(1)
	sent.command.GetNoteLostLocks().Locks[0].Lease = id[:]
	h.answer(sent, newShortenedRig(t).do(sent.command).result)
	if got := h.closedFor("x"); got != time.Hour {
		t.Errorf("the lock is closed for %v, want 1h", got)
	}
}
