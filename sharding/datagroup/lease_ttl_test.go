package datagroup

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// changeTTL asks for another TTL of a lease. The entry, if there is one, is not committed.
func (r *rig) changeTTL(n int, ttl time.Duration) *waitingQuery {
	id := leaseID(n)
	a := r.await(&shardpb.ChangeTTL{Lease: id[:], TtlMs: ttl.Milliseconds()})
	r.turn(0)
	return a
}

func (r *rig) isAlive(n int) bool {
	_, alive := r.s.State.Lease(leaseID(n))
	return alive
}

// A shorter TTL ends no lease before the time that its holder was promised, also after an
// election. When that time is over, the promise is forgotten (R6).
func TestChangedTTLKeepsPromises(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Hour, 0)
	a := r.changeTTL(1, 30*time.Second)
	if a.heard() {
		t.Fatal("the answer came before the entry was applied")
	}
	r.commit()
	if v, ok := a.answer.(*leasepb.LeaseView); !ok || v.TtlMs != 30_000 || v.ExpiresInMs != time.Hour.Milliseconds() {
		t.Fatalf("answered %v, %v", a.answer, a.err)
	}
	r.pass(50 * time.Minute)
	r.depose()
	r.elect()
	if r.pass(9 * time.Minute); !r.isAlive(1) {
		t.Fatal("the new leader has ended the lease too early")
	}
	r.renewFor(1, 2*time.Minute)
	r.depose()
	r.elect()
	if r.pass(31 * time.Second); r.isAlive(1) {
		t.Error("the promise is over, and the lease still lives on")
	}
}

// renewFor passes some time, in which a lease is renewed every 15 seconds.
func (r *rig) renewFor(n int, long time.Duration) {
	for range long / (15 * time.Second) {
		r.now += 15 * time.Second
		r.keepAlive(n)
		r.pass(0)
	}
}

// The locks of a lease that is ended by force stay taken for its present TTL, not for one that
// it had long ago.
func TestForcedEndForgetsOldPromises(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Hour, 0)
	r.do(r.acquire(1, "x", 0, 0))
	r.changeTTL(1, 30*time.Second)
	r.commit()
	r.renewFor(1, 2*time.Hour)
	id := leaseID(1)
	r.do(&leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:], Forced: true, Reason: "dead"}}})
	if left := time.Duration(r.view("x").LockDelayLeftMs) * time.Millisecond; left > 30*time.Second || left == 0 {
		t.Errorf("the lock stays taken for %v", left)
	}
}

// The second change must know what the answer to the first one promises.
func TestOneChangeOfTTLAtATime(t *testing.T) {
	r := newRig(t)
	r.create(1, 10*time.Second, 0)
	long := r.changeTTL(1, time.Hour)
	if short := r.changeTTL(1, 20*time.Second); short.answer != routing.ErrExpiring {
		t.Errorf("a second change is answered with %v, %v", short.answer, short.err)
	}
	r.commit()
	if v, ok := long.answer.(*leasepb.LeaseView); !ok || v.ExpiresInMs != time.Hour.Milliseconds() {
		t.Fatalf("answered %v, %v", long.answer, long.err)
	}
	r.changeTTL(1, 20*time.Second)
	r.commit()
	if r.pass(59 * time.Minute); !r.isAlive(1) {
		t.Error("the lease has ended before the time that was promised")
	}
}

// A change that is refused changes nothing.
func TestRefusedChangeOfTTL(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Hour, 0)
	refused := r.changeTTL(1, 2*time.Second)
	for _, p := range r.log {
		p.Done(nil, consensus.ErrOverloaded)
	}
	r.log = nil
	if !errors.Is(refused.err, consensus.ErrOverloaded) {
		t.Errorf("answered %v, %v", refused.answer, refused.err)
	}
	r.pass(59 * time.Minute)
	if o := r.keepAlive(1); o.Ttl != time.Hour || o.ExpiresIn != time.Hour {
		t.Errorf("a keepalive gives %+v", o)
	}
	if a := r.changeTTL(1, time.Minute); a.heard() {
		t.Errorf("another change is answered with %v, %v", a.answer, a.err)
	}
}

// While the entry with a shorter TTL is on its way, no keepalive promises more than that.
func TestKeepalivesDuringAChangeOfTTL(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Minute, 0)
	r.now += 50 * time.Second // without a checkpoint, which would make the leader refuse both requests
	r.changeTTL(1, 20*time.Second)
	r.now += time.Second
	if o := r.renew(1); o.Outcome != shardpb.Renewed_RENEWED || o.ExpiresIn != 20*time.Second {
		t.Errorf("keepalive: %+v", o)
	}
}

// An Expire that was proposed behind the entry still ends the lease. So the new TTL is not
// confirmed, and keepalives are refused (R6).
func TestR6ExpiryBehindAChangeOfTTL(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Second, 0)
	r.now += 900 * time.Millisecond
	a := r.changeTTL(1, time.Minute)
	r.now += 1500 * time.Millisecond
	if cmds := r.turn(0); len(cmds) != 1 || cmds[0].GetExpire() == nil {
		t.Fatalf("proposed %v", cmds)
	}
	log := r.log
	r.log = log[:1]
	r.commit()
	if !errors.Is(a.err, routing.ErrExpiring) {
		t.Errorf("answered %v, %v", a.answer, a.err)
	}
	if o := r.renew(1); o.Outcome != shardpb.Renewed_RENEWED_EXPIRING {
		t.Errorf("renewed: %+v", o)
	}
	r.log = log[1:]
	if r.commit(); r.isAlive(1) {
		t.Error("the lease is still alive")
	}
}

// A repeat of the same change needs no entry.
func TestRepeatedChangeOfTTL(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Minute, 0)
	if a := r.changeTTL(1, time.Minute); !a.heard() || a.err != nil {
		t.Errorf("%+v", a)
	}
	if a := r.changeTTL(2, time.Minute); a.answer != lease.ErrLeaseNotFound {
		t.Errorf("%+v", a)
	}
}

// A forced release first tells the home group of the lease, so that no keepalive which is
// sent after its answer conceals the loss (R24).
func TestForcedReleaseIsNotedByTheHomeGroup(t *testing.T) {
	h := newHomeRig(t)
	h.finish(1, 5, "x", h.reserves(1, 5, "x"))
	force := &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "x"}, Reason: "stuck"}}}
	forced := h.do(force)
	h.pass(0)
	note := h.expect("lost locks")[0]
	if lost := note.command.GetNoteLostLocks().Locks[0]; lease.ID(lost.Lease) != h.remoteLeaseID(1) || lost.Lock.Lock != "x" || lost.Reason != "stuck" {
		t.Errorf("noted %v", lost)
	}
	h.fail(note)
	if !forced.heard || forced.err == nil || h.view("x").HoldersCount != 1 {
		t.Fatalf("the home group does not know it: %+v, %v", forced, h.view("x"))
	}
	forced = h.do(force)
	h.pass(0)
	h.answer(h.expect("lost locks")[0], &leasepb.Result{})
	if !forced.heard || len(forced.result.GetReleased()) != 1 || h.view("x").HoldersCount != 0 {
		t.Errorf("%+v, %v", forced, h.view("x"))
	}
	h.pass(reportDelay)
	h.expect("empty")
}

// S6: a forced release takes effect in the entry that releases, also for the holders that have come
// while home groups were told and the barrier had expired. It ends when its sender gives up (R24).
func TestForcedReleaseTakesHoldersThatComeMeanwhile(t *testing.T) {
	for _, givesUp := range []bool{false, true} {
		h := newHomeRig(t)
		share := func(n byte) {
			h.pass(5 * time.Second)
			cmd := h.preparing(n, 5, "x", 0, false)
			cmd.GetPrepare().Acquire.Locks[0].Mode = leasepb.Mode_MODE_SHARED
			h.finish(n, 5, "x", h.do(cmd).result.Grants[0].Token)
		}
		share(1)
		forced, giveUp := h.serve(&leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "x"}}}})
		h.pass(0)
		first := h.expect("lost locks")[0]
		share(2)
		h.answer(first, &leasepb.Result{})
		second := h.expect("lost locks")[0]
		if givesUp {
			share(3)
			giveUp()
		}
		h.answer(second, &leasepb.Result{})
		if givesUp {
			h.expect() // no third round
		}
		if held := h.view("x").HoldersCount; givesUp && held != 3 || !givesUp && (held != 0 || len(forced.result.GetReleased()) != 2) {
			t.Errorf("the sender gives up: %v; %d holders are left, the answer is %+v", givesUp, held, forced)
		}
	}
}

// A holder that is told of a forced release loses the lock, even if the sender has given up.
func TestAbandonedForcedReleaseEndsItsFirstRound(t *testing.T) {
	h := newHomeRig(t)
	h.finish(1, 5, "x", h.reserves(1, 5, "x"))
	_, giveUp := h.serve(&leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "x"}}}})
	h.pass(0)
	giveUp()
	h.answer(h.expect("lost locks")[0], &leasepb.Result{})
	if v := h.view("x"); v.HoldersCount != 0 {
		t.Errorf("the lock is %v", v)
	}
}

// A request whose leader stops leading is answered, whatever it waits for: its sender asks the
// next leader.
func TestEndOfLeadershipAnswersEveryRequest(t *testing.T) {
	force := func(lock string) *leasepb.Command {
		return &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{Lock: &leasepb.LockRef{Namespace: "jobs", Lock: lock}}}}
	}
	for name, ask := range map[string]func(h *homeRig) (answered func() bool){
		"a forced release that the home group must know first": func(h *homeRig) func() bool {
			h.finish(1, 5, "x", h.reserves(1, 5, "x"))
			forced := h.do(force("x"))
			return func() bool { return forced.heard }
		},
		"a command with more work than fits into an entry": func(h *homeRig) func() bool {
			for n := range crowded {
				h.propose(h.shared(10 + n))
			}
			h.commit()
			forced := h.do(force("l"))
			return func() bool { return forced.heard }
		},
		"another TTL": func(h *homeRig) func() bool {
			h.create(1, time.Minute, 0)
			id := leaseID(1)
			return h.await(&shardpb.ChangeTTL{Lease: id[:], TtlMs: 20_000}).heard
		},
	} {
		for _, proposed := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, proposed %v", name, proposed), func(t *testing.T) {
				h := newHomeRig(t)
				answered := ask(h)
				if answered() {
					t.Fatal("it is answered at once")
				}
				if proposed {
					h.turn(0)
				}
				if h.s.StopLeading(); !answered() {
					t.Error("no answer when the leadership ended")
				}
				h.commit() // the next leader may commit the entries
			})
		}
	}
}
