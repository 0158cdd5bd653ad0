package datagroup

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// passGracePeriod lets the longest grace period of the attempts that are detached now run out.
func (r *rig) passGracePeriod() {
	r.pass(0)
	r.pass(minGracePeriod * 3 / 2)
}

// waiter returns a numbered acquire of the lock l by lease 2, as the other node sends it. A key of 0 means none.
func (r *rig) waiter(key byte) *leasepb.Command {
	cmd := r.acquire(2, "l", 0, time.Minute)
	cmd.Request = r.attempt(otherBoot)
	cmd.Request.SendCount = 1
	cmd.GetAcquire().Attempt = cmd.Request
	if key != 0 {
		hash := bytes.Repeat([]byte{key}, len(lease.KeyHash{}))
		cmd.Key = &leasepb.IdempotencyKey{Hash: hash, BodyHash: hash}
	}
	return cmd
}

func laterSend(cmd *leasepb.Command) *leasepb.Command {
	later := proto.CloneOf(cmd)
	later.Request.SendCount++
	later.GetAcquire().Attempt = later.Request
	return later
}

// newContendedRig returns a rig in which lease 1 holds the lock l, and lease 2 exists.
func newContendedRig(t *testing.T) *rig {
	r := newRig(t)
	r.grant(1, "l", time.Hour)
	r.create(2, time.Hour, 0)
	return r
}

func (r *rig) expectLock(holders, waiters int) {
	r.t.Helper()
	if v := r.view("l"); len(v.Holders) != holders || int(v.QueueLength) != waiters {
		r.t.Fatalf("%d hold the lock and %d wait, want %d and %d", len(v.Holders), v.QueueLength, holders, waiters)
	}
	if err := r.s.CheckLeader(); err != nil {
		r.t.Fatal(err)
	}
}

// detachedWaiters are the ways in which a queued request loses its call for a grace period.
var detachedWaiters = map[string]struct {
	key    byte
	detach func(r *rig, cancel func(linkLost bool))
}{
	"closed, with a key":    {1, func(_ *rig, cancel func(bool)) { cancel(false) }},
	"link lost":             {0, func(_ *rig, cancel func(bool)) { cancel(true) }},
	"link lost, with a key": {1, func(_ *rig, cancel func(bool)) { cancel(true) }},
	"inherited":             {0, func(r *rig, _ func(bool)) { r.depose(); r.elect() }},
	"inherited, with a key": {1, func(r *rig, _ func(bool)) { r.depose(); r.elect() }},
}

// withDetachedWaiter runs a test for each of detachedWaiters. retry is the request that reattaches the waiter: a
// new one with its key, or else a later send.
func withDetachedWaiter(t *testing.T, test func(t *testing.T, r *rig, retry *leasepb.Command)) {
	for name, c := range detachedWaiters {
		t.Run(name, func(t *testing.T) {
			r := newContendedRig(t)
			cmd := r.waiter(c.key)
			_, cancel := r.serveOverLink(cmd)
			r.commit()
			c.detach(r, cancel)
			r.pass(0)
			r.pass(minGracePeriod - time.Millisecond)
			r.expectLock(1, 1)
			retry := laterSend(cmd)
			if c.key != 0 {
				retry = r.waiter(c.key)
			}
			test(t, r, retry)
		})
	}
}

func TestR13DetachedWaitEndsAfterTheGracePeriod(t *testing.T) {
	withDetachedWaiter(t, func(t *testing.T, r *rig, _ *leasepb.Command) {
		r.passGracePeriod()
		r.expectLock(1, 0)
		if err := r.s.CheckIdle(); err != nil {
			t.Error(err)
		}
	})
}

func TestR13RetryWithinTheGracePeriodKeepsThePlace(t *testing.T) {
	withDetachedWaiter(t, func(t *testing.T, r *rig, retry *leasepb.Command) {
		behind := r.do(r.acquire(3, "l", time.Hour, time.Minute))
		again := r.do(retry)
		r.passGracePeriod()
		r.release(1, "l")
		r.passGracePeriod()
		if again.code() != leasepb.Code_OK || behind.heard {
			t.Fatalf("the retry got %+v, and the request behind it %+v", again, behind)
		}
		r.expectLock(1, 1)
	})
}

func TestR13GrantToADetachedAttemptIsTakenBack(t *testing.T) {
	withDetachedWaiter(t, func(t *testing.T, r *rig, retry *leasepb.Command) {
		r.release(1, "l")
		r.pass(0)
		first := r.view("l").Holders[0].Token
		r.passGracePeriod()
		r.expectLock(0, 0)
		if err := r.s.CheckIdle(); err != nil {
			t.Error(err)
		}
		if again := r.do(retry); again.code() != leasepb.Code_OK || again.result.Grants[0].Token <= first {
			t.Errorf("a late retry got %+v, want a grant after token %d", again, first)
		}
	})
}

// S1: the Cancel is proposed, but a retry precedes it in the log and delivers the grant.
func TestR13RetryBeforeTheCancelKeepsTheGrant(t *testing.T) {
	withDetachedWaiter(t, func(t *testing.T, r *rig, retry *leasepb.Command) {
		r.release(1, "l")
		r.pass(0)
		again := r.propose(retry)
		r.now += minGracePeriod
		proposed := slices.DeleteFunc(r.turn(0), func(c *leasepb.Command) bool { return c.GetAgeRecords() != nil })
		if len(proposed) != 1 || proposed[0].GetCancel() == nil {
			t.Fatalf("proposed %v, want a Cancel", proposed)
		}
		r.commit()
		r.passGracePeriod()
		if again.code() != leasepb.Code_OK {
			t.Fatalf("the retry got %+v", again)
		}
		r.expectLock(1, 0)
	})
}

// S1: the grant has reached its client through one of two attempts with the same key.
func TestR13KeyedGrantStaysIfOneAttemptIsAttached(t *testing.T) {
	for detached := range 2 {
		for _, isCancelProposed := range []bool{false, true} {
			r := newContendedRig(t)
			var cancels [2]func()
			for i := range cancels {
				_, cancels[i] = r.serve(r.waiter(1))
			}
			r.commit()
			cancels[detached]()
			r.pass(0)
			id := leaseID(1)
			r.propose(&leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}})
			if isCancelProposed {
				r.now += minGracePeriod
				r.turn(0)
			}
			r.commit()
			r.passGracePeriod()
			r.expectLock(1, 0)
		}
	}
}

// S1: the previous leader may have delivered its grants.
func TestR13GrantOfAnEarlierTermStays(t *testing.T) {
	withDetachedWaiter(t, func(_ *testing.T, r *rig, _ *leasepb.Command) {
		r.release(1, "l")
		r.depose()
		r.elect()
		r.passGracePeriod()
		r.expectLock(1, 0)
	})
}

func TestR13KeyedGrantAfterTheCallWasClosed(t *testing.T) {
	for name, holders := range map[string]int{"new": 0, "replayed": 1} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.create(2, time.Hour, 0)
			if name == "replayed" {
				r.do(r.waiter(1)) // delivered
			}
			_, cancel := r.serve(r.waiter(1))
			cancel()
			r.commit()
			r.passGracePeriod()
			r.expectLock(holders, 0)
		})
	}
}

// A node needs longer than a grace period to resend a long queue after an election.
func TestR13InheritedWaitsLastWhileTheirProcessReattachesOthers(t *testing.T) {
	r := newContendedRig(t)
	var sent []*leasepb.Command
	for range 6 {
		sent = append(sent, r.waiter(0))
		r.do(sent[len(sent)-1])
	}
	r.depose()
	r.elect()
	for _, cmd := range sent[1:] {
		r.pass(minGracePeriod - time.Millisecond)
		r.do(laterSend(cmd))
		if n := len(r.s.leader.waiting.queuedRequests); n != len(sent) {
			t.Fatalf("%d of %d attempts are left", n, len(sent))
		}
	}
	r.pass(minGracePeriod)
	if n := len(r.s.leader.waiting.queuedRequests); n != len(sent)-1 {
		t.Errorf("%d attempts are left, want the %d that were sent again", n, len(sent)-1)
	}
}

func TestCancelledWaitSaysSo(t *testing.T) {
	for name, c := range map[string]struct {
		end         func(r *rig)
		isCancelled bool
	}{
		"over":     {func(r *rig) { r.pass(time.Minute) }, false},
		"released": {func(r *rig) { r.release(2, "l") }, true},
	} {
		r := newContendedRig(t)
		waiting := r.do(r.waiter(0))
		c.end(r)
		held, ok := errors.AsType[*lease.LockHeldError](lease.ResultError(waiting.result))
		if !ok || held.Cancelled != c.isCancelled || strings.Contains(held.Error(), "try again") == c.isCancelled {
			t.Errorf("%s: got %v", name, waiting.result)
		}
	}
}

// A queued Prepare has no timer and no grace period, and a new coordinator's Prepare replaces an inherited one.
func TestR13QueuedPrepareEndsOnlyWithItsTransaction(t *testing.T) {
	h := newHomeRig(t)
	h.grant(9, "x", 10*time.Hour)
	h.do(h.preparing(1, 5, "x", time.Hour, true))
	h.depose()
	h.elect()
	h.pass(2 * time.Hour)
	if n := h.view("x").QueueLength; n != 1 {
		t.Fatalf("%d wait after two hours", n)
	}
	again := h.do(h.preparing(1, 5, "x", time.Hour, true))
	h.pass(0)
	if n := len(h.s.leader.waiting.queuedRequests); n != 1 || again.heard {
		t.Errorf("%d attempts wait, and the new Prepare got %+v", n, again)
	}
}
