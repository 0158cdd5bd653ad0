package datagroup

import (
	"errors"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

const oneDay = 24 * time.Hour

func (r *rig) passInSteps(total, step time.Duration) {
	for range total / step {
		r.pass(step)
	}
}

func (r *rig) timeLeft(lock string) time.Duration {
	return time.Duration(r.view(lock).Holders[0].ExpiresInMs) * time.Millisecond
}

func (r *rig) proposeCancelledMove() {
	jobs := lease.HashNamespace("jobs")
	move := &leasepb.Move{Number: 7, Ranges: []*leasepb.HashRange{{First: jobs, Last: jobs}}}
	r.propose(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}})
	r.propose(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}})
}

func TestR26LongLeasePermitsAnHour(t *testing.T) {
	for ttl, want := range map[time.Duration]time.Duration{
		oneDay: oneDay, oneDay + time.Millisecond: time.Hour, 90 * oneDay: time.Hour,
	} {
		r := newRig(t)
		r.create(1, ttl, 0)
		if got := r.do(r.acquire(1, "x", 0, 0)).result.ExpiresInMs; got != want.Milliseconds() {
			t.Errorf("TTL %v: a grant permits %d ms", ttl, got)
		}
		r.pass(3 * time.Hour)
		if got := r.keepAlive(1).ExpiresIn; got != want || r.timeLeft("x") != ttl {
			t.Errorf("TTL %v: a keepalive permits %v of %v", ttl, got, r.timeLeft("x"))
		}
		r.replaceLeader()
		waiting := r.do(r.acquire(2, "x", ttl, 100*oneDay))
		if got := r.renew(2).ExpiresIn; got != want {
			t.Errorf("TTL %v: the keepalive of a waiter permits %v", ttl, got)
		}
		r.pass(ttl - time.Second)
		if got := r.do(r.acquire(1, "y", 0, 0)).result.ExpiresInMs; got != 1000 {
			t.Errorf("TTL %v: a grant in the last second permits %d ms", ttl, got)
		}
		r.pass(time.Second)
		if got := waiting.result.GetExpiresInMs(); got != want.Milliseconds() {
			t.Errorf("TTL %v: a grant after a wait permits %d ms", ttl, got)
		}
	}
}

func TestR26FencedLongLeasePermitsNothing(t *testing.T) {
	r := newRig(t)
	r.grant(1, "x", 14*oneDay)
	r.depose()
	r.s.State.FenceLeases()
	r.elect()
	id := leaseID(1)
	replay := &leasepb.Result{Lease: id[:]}
	r.s.leader.completeResult(r.now, replay)
	if replay.ExpiresInMs != 0 || r.timeLeft("x") != 14*oneDay {
		t.Errorf("a replay permits %d ms of %v", replay.ExpiresInMs, r.timeLeft("x"))
	}
}

func TestR25LongLeaseEndsOnTimeThroughCrashes(t *testing.T) {
	const ttl, crashes, step = 90 * oneDay, 100, 10 * time.Second
	r := newRig(t)
	r.grant(1, "x", ttl)
	end := r.now + ttl
	for range crashes {
		r.passInSteps(17*step, step)
		r.replaceLeader()
	}
	if r.pass(end - r.now - time.Millisecond); !r.isAlive(1) {
		t.Fatal("S3: the lease has ended early")
	}
	r.replaceLeader()
	if r.pass(crashes * time.Minute); r.isAlive(1) {
		t.Errorf("the lease still has %v", r.timeLeft("x"))
	}
}

func TestIdleLongLeasesShareEntries(t *testing.T) {
	entries := func(leases int, isShortened bool) int {
		r := newRig(t)
		for n := 1; n <= 1000; n++ {
			if n <= leases {
				r.create(n, 14*oneDay+time.Duration(n)*time.Minute, 0)
			}
			if n <= leases && isShortened {
				r.changeTTL(n, 2*oneDay)
			}
			r.pass(50 * time.Millisecond)
		}
		if isShortened { // each change has one checkpoint at a time of its own
			r.passInSteps(2*time.Minute, time.Second)
			r.proposed = nil
		}
		r.passInSteps(5*time.Minute, time.Second)
		return r.checkpoints()
	}
	for _, isShortened := range []bool{false, true} {
		if one, many := entries(1, isShortened), entries(1000, isShortened); one == 0 || many > one {
			t.Errorf("shortened %v: one lease writes %d entries, and a thousand %d", isShortened, one, many)
		}
	}
}

func TestR25CancelledMoveDoesNotRestartALongLease(t *testing.T) {
	r := newRig(t)
	r.grant(1, "x", 14*oneDay)
	r.pass(10 * oneDay)
	r.proposeCancelledMove()
	r.pass(time.Minute) // a checkpoint is applied behind the Thaw
	r.pass(time.Second)
	if r.timeLeft("x") == 0 {
		t.Error("the timer is still distrusted")
	}
	r.replaceLeader()
	if left := r.timeLeft("x"); left > 4*oneDay || left < 4*oneDay-61*time.Second {
		t.Errorf("%v are left, want four days", left)
	}
}

func TestS3LongLeaseChangesItsTTLBehindAThaw(t *testing.T) {
	r := newRig(t)
	r.grant(1, "x", 2*oneDay)
	r.proposeCancelledMove()
	r.changeTTL(1, 14*oneDay)
	late := r.log[2:]
	r.log = r.log[:2:2]
	r.commit()
	r.turn(0) // proposes the checkpoint of the thawed timer
	r.log = append(late, r.log...)
	r.commit()
	before := r.timeLeft("x")
	r.replaceLeader()
	if after := r.timeLeft("x"); after < before {
		t.Errorf("the leader had %v, and the log only %v", before, after)
	}
	if r.keepAlive(1); r.timeLeft("x") != 14*oneDay {
		t.Errorf("%v are left after a keepalive", r.timeLeft("x"))
	}
}

func TestLongLeaseKeepsItsCheckpointsAfterAFailedChange(t *testing.T) {
	r := newRig(t)
	r.grant(1, "x", 14*oneDay)
	r.changeTTL(1, 20*oneDay)
	r.now += 3 * time.Minute
	r.turn(0)
	r.refuse()
	r.pass(oneDay)
	r.replaceLeader()
	if left := r.timeLeft("x"); left > 13*oneDay {
		t.Errorf("%v are left after a day", left)
	}
}

func TestLeaderRefusesChangesToAndFromALongLease(t *testing.T) {
	for from, to := range map[time.Duration]time.Duration{oneDay: 2 * oneDay, 2 * oneDay: oneDay} {
		r := newRig(t)
		r.grant(1, "x", from)
		r.pass(time.Second)
		id := leaseID(1)
		err, _ := r.s.Query(r.now, r.now, &shardpb.ChangeTTL{Lease: id[:], TtlMs: to.Milliseconds()}).(error)
		if !errors.Is(err, lease.ErrRefused) || r.timeLeft("x") != from-time.Second {
			t.Errorf("from %v to %v: %v, with %v left", from, to, err, r.timeLeft("x"))
		}
	}
}

func TestTimesOfALeaseComeWithoutItsLocks(t *testing.T) {
	r, id := newRig(t), leaseID(1)
	r.create(1, 14*oneDay, time.Second)
	r.grant(1, "l", 0)
	r.pass(time.Hour)
	whole := r.await(&shardpb.LeaseQuery{Lease: id[:]}).answer.(*leasepb.LeaseView)
	times := r.await(&shardpb.LeaseQuery{Lease: id[:], TimesOnly: true}).answer.(*leasepb.LeaseView)
	if len(whole.Locks) != 1 || len(times.Locks) != 0 {
		t.Errorf("the whole lease has %d locks, and its times have %d", len(whole.Locks), len(times.Locks))
	}
	if times.TtlMs != whole.TtlMs || times.LockDelayMs != 1000 || times.ExpiresInMs != whole.ExpiresInMs ||
		times.GetHeardMs() != whole.GetHeardMs() {
		t.Errorf("the times are %v, but the lease is %v", times, whole)
	}
}
