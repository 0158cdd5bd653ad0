package datagroup

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// newJobRig returns a shard in which lease 1 has held the lock x beyond its hold of 20 minutes. Its TTL is 40 s.
func newJobRig(t *testing.T) *rig {
	r := newRig(t)
	cmd := r.acquire(1, "x", 40*time.Second, 0)
	cmd.Format, cmd.GetAcquire().OneShot.HoldMs = lease.HoldFormat, (20 * time.Minute).Milliseconds()
	r.do(cmd)
	r.renewFor(1, 21*time.Minute)
	return r
}

func TestR52KeepalivesPromiseTheFloorWithoutAnEntry(t *testing.T) {
	r := newJobRig(t)
	r.proposed = nil
	r.renewFor(1, time.Minute)
	r.replaceLeader()
	r.renewFor(1, time.Minute)
	promised := r.keepAlive(1).ExpiresIn
	if promised != 5*time.Minute || len(r.proposed) > 0 {
		t.Errorf("a keepalive promises %v, after the entries %v", promised, r.proposed)
	}
	r.replaceLeader()
	if r.pass(promised - time.Millisecond); !r.isAlive(1) {
		t.Error("S3: the lease expired early")
	}
	if r.pass(time.Second); r.isAlive(1) {
		t.Error("the lease has outlived its promise")
	}
}

func TestR52ForceAndKeyRotationWaitForTheFloor(t *testing.T) {
	r := newJobRig(t)
	promised := r.keepAlive(1).ExpiresIn
	if _, millis, _ := r.s.State.LongestTTL(lease.ID{}, 10); millis != promised.Milliseconds() {
		t.Errorf("an old lease key lasts for %d ms, want %v", millis, promised)
	}
	if r.do(forceRelease("x", 40*time.Second)); r.closedFor("x") != promised {
		t.Errorf("the lock is closed for %v, want %v", r.closedFor("x"), promised)
	}
}

// The keepalive arrives more than a TTL before the lease's end, and is not confirmed by then.
func TestR52UnconfirmedKeepalivePostponesTheExpiry(t *testing.T) {
	tm := &leaderTimer[lease.ID]{
		fullDuration: time.Second, renewsFor: time.Minute,
		expiresAt: time.Hour, lastKeepaliveAt: time.Hour - 2*time.Second,
	}
	if !tm.hasPendingRenewal() {
		t.Error("the keepalive does not count as a renewal")
	}
}

// A Drop that came first would remove the intents, and their locks would get no hold.
func TestR52NewLeaderSendsTheFinishBeforeTheDrop(t *testing.T) {
	h := newEarlyRig(t)
	cmd := h.multiLock(1, 0)
	cmd.GetAcquire().OneShot.HoldMs = time.Hour.Milliseconds()
	if c := h.commitEarly(cmd); c.a.command.GetPrepare().HoldMs != time.Hour.Milliseconds() {
		t.Errorf("sent %v", c.a.command)
	}
	h.do(endOf(leaseID(1)))
	h.expect("commit a", "commit z") // both are lost
	h.replaceLeader()
	h.pass(0)
	for _, finish := range h.expect("commit a", "commit z") {
		h.answer(finish, &leasepb.Result{})
	}
	h.expect("drop a", "drop z")
}
