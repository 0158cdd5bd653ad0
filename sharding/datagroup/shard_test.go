package datagroup

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

const ttl = 10 * time.Second

func TestLeaseExpiresWhenItsTimeIsOver(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	r.pass(ttl - time.Millisecond)
	if len(r.view("l").Holders) != 1 {
		t.Fatal("S3: expired early")
	}
	r.pass(10 * time.Millisecond)
	if len(r.view("l").Holders) != 0 {
		t.Fatal("not expired")
	}
}

func TestKeepaliveRenews(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	r.pass(ttl - time.Second)
	if got := r.keepAlive(1); got.Outcome != shardpb.Renewed_RENEWED || got.Ttl != ttl || got.ExpiresIn != ttl {
		t.Fatalf("keepalive: %+v", got)
	}
	r.pass(ttl - time.Millisecond)
	if len(r.view("l").Holders) != 1 {
		t.Fatal("S3: expired before the keepalive's TTL was over")
	}
}

func TestKeepaliveOfNoLeaseIsNotFound(t *testing.T) {
	if got := newRig(t).renew(1); got.Outcome != shardpb.Renewed_RENEWED_NOT_FOUND {
		t.Fatalf("%+v", got)
	}
}

// R5: when a keepalive is confirmed, the lease is looked up again. It may have ended, or
// its namespace may have moved.
func TestR5KeepaliveIsCheckedAgainWhenConfirmed(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	received := r.now
	r.now += time.Millisecond
	r.release(1, "l")
	if got := r.renewReceived(1, received); got.Outcome != shardpb.Renewed_RENEWED_NOT_FOUND {
		t.Fatalf("a lease that was released after the keepalive came: %+v", got)
	}
	r.s.State = lease.New() // owns no ranges
	if got := r.renewReceived(1, received); got.Outcome != shardpb.Renewed_RENEWED_WRONG_GROUP {
		t.Fatalf("a namespace that is not here: %+v", got)
	}
}

// R6: after Expire is proposed, no keepalive is accepted until the outcome is known.
func TestR6NoKeepaliveWhileExpireIsOpen(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	r.now += ttl
	if cmds := r.turn(0); len(cmds) != 1 || len(cmds[0].GetExpire().GetLeases()) != 1 {
		t.Fatalf("proposed %v, want one Expire", cmds)
	}
	if got := r.renew(1); got.Outcome != shardpb.Renewed_RENEWED_EXPIRING {
		t.Fatalf("renewed while its Expire is on its way: %+v", got)
	}
	r.commit()
	if got := r.renew(1); got.Outcome != shardpb.Renewed_RENEWED_NOT_FOUND {
		t.Fatalf("after the Expire: %+v", got)
	}
}

// R6: if Expire was certainly not proposed, the lease can be renewed again.
func TestR6RefusedExpireLetsTheLeaseBeRenewed(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	r.now += ttl
	r.turn(0)
	r.refuse()
	if got := r.renew(1); got.Outcome != shardpb.Renewed_RENEWED {
		t.Fatalf("%+v", got)
	}
	r.pass(ttl - time.Millisecond)
	if len(r.view("l").Holders) != 1 {
		t.Fatal("S3: expired though it was renewed")
	}
	r.pass(time.Second)
	if len(r.view("l").Holders) != 0 {
		t.Fatal("never tried again")
	}
}

// R6: while the outcome is unknown, the lease may have ended.
func TestR6NoKeepaliveWhileTheOutcomeOfExpireIsUnknown(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	r.now += ttl
	r.turn(0)
	r.loseOutcomes()
	if got := r.renew(1); got.Outcome != shardpb.Renewed_RENEWED_EXPIRING {
		t.Fatalf("%+v", got)
	}
}

func TestRefusedExpireIsNotProposedAgainAtOnce(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	r.now += ttl
	r.turn(0)
	r.refuse()
	if cmds := r.turn(0); len(cmds) != 0 {
		t.Fatalf("proposed %v again in the same turn, which would be an endless loop", cmds)
	}
	r.pass(proposalRetryPause)
	if len(r.view("l").Holders) != 0 {
		t.Fatal("not proposed again after a pause")
	}
}

// R-time: a new leader gives every lease its full TTL, because it does not know the earlier keepalives.
func TestRTimeNewLeaderStartsTimersInFull(t *testing.T) {
	r := newRig(t)
	r.create(1, ttl, 30*time.Second)
	r.grant(1, "l", 0)
	r.pass(3500 * time.Millisecond)
	waiting := r.do(r.acquire(2, "l", ttl, time.Second)) // shorter than the grace period
	r.pass(500 * time.Millisecond)
	r.depose()
	if !waiting.heard || waiting.err != routing.ErrLeaderChanged {
		t.Fatalf("the waiter of a lost leadership got %+v", waiting)
	}
	r.elect()
	r.pass(time.Second - time.Millisecond)
	if v := r.view("l"); len(v.Holders) != 1 || v.QueueLength != 1 {
		t.Fatalf("%d holders, %d waiting after nearly a full wait", len(v.Holders), v.QueueLength)
	}
	r.pass(10 * time.Millisecond)
	if v := r.view("l"); v.QueueLength != 0 {
		t.Fatal("the wait did not end under the new leader")
	}
	r.pass(8 * time.Second)
	if len(r.view("l").Holders) != 1 {
		t.Fatal("the lease ended before its full TTL")
	}
	r.pass(time.Second)
	v := r.view("l")
	if len(v.Holders) != 0 || !v.InLockDelay {
		t.Fatal("the lease did not end under the new leader")
	}
	r.pass(14 * time.Second)
	r.depose()
	r.elect()
	r.pass(29 * time.Second)
	if !r.view("l").InLockDelay {
		t.Fatal("the lock-delay did not start in full at the new leader")
	}
	r.pass(2 * time.Second)
	if r.view("l").InLockDelay {
		t.Fatal("the lock-delay never ended")
	}
}

// R-time: after a pause of the process, no lease or wait ends before the requests that
// arrived meanwhile are handled.
func TestRTimeLeaderThatStoodStillWaitsForWhatHasArrived(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	waiting := r.do(r.acquire(2, "l", ttl, ttl))
	r.now += 2 * ttl
	resumed := r.now
	if cmds := r.turn(resumed); len(cmds) != 0 {
		t.Fatalf("woke up and proposed %v", cmds)
	}
	if got := r.renew(1); got.Outcome != shardpb.Renewed_RENEWED {
		t.Fatalf("%+v", got)
	}
	r.now += standstillGrace
	r.turn(resumed)
	r.commit()
	if !waiting.heard || len(r.view("l").Holders) != 1 {
		t.Fatalf("the waiter got %+v, the lock has %d holders", waiting, len(r.view("l").Holders))
	}
}

// R-time: a busy leader still expires leases, except those with a keepalive that waits for
// its confirmation.
func TestRTimeOnlyALeaseWhoseKeepaliveHasArrivedWaits(t *testing.T) {
	r := newRig(t)
	r.grant(1, "kept", ttl)
	r.grant(2, "dead", ttl)
	r.now += ttl / 2
	received := r.now
	k := keepaliveOf(1)
	r.s.ExpectQuery(received, k)
	r.now += ttl
	r.turn(0)
	r.commit()
	if len(r.view("kept").Holders) != 1 || len(r.view("dead").Holders) != 0 {
		t.Fatalf("%d and %d holders", len(r.view("kept").Holders), len(r.view("dead").Holders))
	}
	if got := r.renewReceived(1, received); got.Outcome != shardpb.Renewed_RENEWED {
		t.Fatalf("%+v", got)
	}
}

// R-time: an entry of an earlier term has no effect. A deposed leader's Expire could end a
// lease that the next leader has renewed.
func TestRTimeExpireOfAnotherTermIsDropped(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	r.now += ttl
	r.turn(0)
	late := r.log
	r.log = nil
	r.s.StopLeading()
	r.elect()
	r.log = late // committed in the new term, as no raft would
	r.commit()
	if len(r.view("l").Holders) != 1 {
		t.Fatal("an Expire of another term ended a lease")
	}
	if got := r.renew(1); got.Outcome != shardpb.Renewed_RENEWED {
		t.Fatalf("its end touched the new leader's timers: %+v", got)
	}
}

// R13: the end of a wait is answered only after the Cancel is applied. Otherwise the
// request could still be granted.
func TestR13EndOfWaitIsAnsweredWhenCancelIsApplied(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	waiting := r.do(r.acquire(2, "l", ttl, time.Second))
	r.now += time.Second
	r.turn(0)
	if waiting.heard {
		t.Fatalf("answered before the Cancel was applied: %+v", waiting)
	}
	r.commit()
	if waiting.code() != leasepb.Code_LOCK_HELD || len(waiting.result.BlockingLocks) != 1 {
		t.Fatalf("got %+v", waiting)
	}
	if held := waiting.result.BlockingLocks[0].Holders[0].ExpiresInMs; held != (ttl - time.Second).Milliseconds() {
		t.Errorf("the holder's lease expires in %d ms", held)
	}
	if _, alive := r.s.State.Lease(leaseID(2)); alive {
		t.Error("the one-shot lease still exists")
	}
}

// R13: the answer is the grant or the Cancel, depending on which is applied first.
func TestR13GrantBeforeCancelIsAGrant(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	waiting := r.do(r.acquire(2, "l", ttl, time.Second))
	r.now += time.Second
	id := leaseID(1)
	r.propose(&leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{
		Lease: id[:], Locks: []*leasepb.ReleaseRef{{Namespace: "jobs", Lock: "l"}},
	}}})
	r.turn(0) // the Cancel comes after the release in the log
	r.commit()
	if waiting.code() != leasepb.Code_OK || waiting.result.WaitedMs != 1000 || waiting.result.ExpiresInMs != ttl.Milliseconds() {
		t.Fatalf("got %+v", waiting)
	}
	r.pass(time.Second)
	if len(r.view("l").Holders) != 1 {
		t.Fatal("the late Cancel ended the grant")
	}
}

// S3: a leader that was paused can apply a grant after the next leader has started the lease's
// TTL. The time that the client counts on must end before that leader can expire the lease.
func TestS3WaitedTimeEndsWithTheCertainLeadership(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	asked := r.now
	waiting := r.do(r.acquire(2, "l", ttl, time.Minute))
	r.now += time.Second
	id := leaseID(1)
	r.propose(&leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{
		Lease: id[:], Locks: []*leasepb.ReleaseRef{{Namespace: "jobs", Lock: "l"}},
	}}})
	elected := r.now // another node, right after it has written the entry
	r.commitAt(r.now + 5*time.Second)
	told := asked + time.Duration(waiting.result.WaitedMs+waiting.result.ExpiresInMs)*time.Millisecond
	if waiting.code() != leasepb.Code_OK || told != elected+ttl {
		t.Fatalf("got %+v, and may rely on it until %s; the next leader ends it at %s", waiting, told, elected+ttl)
	}
}

// R13: the TTL of a one-shot lease starts with its first grant, and not while it waits.
func TestR13OneShotDoesNotRunDownWhileItWaits(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Hour, 0)
	r.grant(1, "l", 0)
	waiting := r.do(r.acquire(2, "l", time.Second, time.Minute))
	r.pass(30 * time.Second)
	if got := r.renew(2); got.Outcome != shardpb.Renewed_RENEWED || got.ExpiresIn != time.Second {
		t.Fatalf("keepalive of a waiting one-shot lease: %+v", got)
	}
	r.release(1, "l")
	if waiting.code() != leasepb.Code_OK || waiting.result.ExpiresInMs != 1000 {
		t.Fatalf("got %+v", waiting)
	}
	r.pass(1100 * time.Millisecond)
	if len(r.view("l").Holders) != 0 {
		t.Fatal("its TTL did not start at the grant")
	}
}

func TestWaiterIsAnsweredWhenItsLeaseEnds(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", time.Hour)
	r.create(2, ttl, 0)
	waiting := r.do(r.acquire(2, "l", 0, time.Minute))
	r.pass(ttl + 10*time.Millisecond)
	if waiting.code() != leasepb.Code_LEASE_NOT_FOUND {
		t.Fatalf("got %+v", waiting)
	}
}

// R13: if the link to the serving node stays lost for the grace period, the queue entry
// is cancelled and never granted.
func TestR13QueueEntryOfADisconnectedNodeIsCancelled(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", time.Hour)
	cmd := r.acquire(2, "l", time.Hour, time.Minute)
	cmd.GetAcquire().Attempt = r.attempt(otherBoot)
	_, cancel := r.serveOverLink(cmd)
	r.commit()
	r.pass(time.Minute / 2)
	if r.view("l").QueueLength != 1 {
		t.Fatal("cancelled while its node is linked")
	}
	cancel(true)
	r.pass(0)
	r.pass(minGracePeriod - time.Millisecond)
	if r.view("l").QueueLength != 1 {
		t.Fatal("cancelled before the grace period was over")
	}
	r.pass(time.Millisecond)
	if r.view("l").QueueLength != 0 {
		t.Fatal("not cancelled")
	}
}

// R13: a new leader also cancels the queue entries that an earlier leader accepted.
func TestR13NewLeaderCancelsQueueEntriesOfALostNode(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", time.Hour)
	cmd := r.acquire(2, "l", time.Hour, time.Minute)
	cmd.GetAcquire().Attempt = r.attempt(otherBoot)
	r.do(cmd)
	r.depose()
	r.elect()
	r.passGracePeriod()
	if r.view("l").QueueLength != 0 {
		t.Fatal("not cancelled")
	}
}

// A grant to a one-shot lease is taken back if the node of its client is gone.
func TestOneShotGrantToALostNodeIsReleased(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", time.Hour)
	cmd := r.acquire(2, "l", time.Hour, time.Minute)
	cmd.GetAcquire().Attempt = r.attempt(otherBoot)
	r.do(cmd)
	r.depose()
	r.elect()
	r.release(1, "l") // before the leader notices the loss
	if len(r.view("l").Holders) != 1 {
		t.Fatal("the queue entry does not exist")
	}
	r.passGracePeriod()
	if len(r.view("l").Holders) != 0 {
		t.Fatal("an undelivered grant was not released")
	}
}

// undeliveredGrant grants the lock l to lease 2, for a one-shot request of the other node.
// The change of leader has lost the answer. It returns the request.
func (r *rig) undeliveredGrant() *leasepb.Acquire {
	r.t.Helper()
	r.grant(1, "l", time.Hour)
	cmd := r.acquire(2, "l", time.Hour, time.Minute)
	cmd.GetAcquire().Attempt = r.attempt(otherBoot)
	r.do(cmd)
	r.depose()
	r.elect()
	r.release(1, "l")
	if holders := r.view("l").Holders; len(holders) != 1 || lease.ID(holders[0].Lease) != leaseID(2) {
		r.t.Fatalf("held by %v", holders)
	}
	return cmd.GetAcquire()
}

// If a node asks again for a lost grant and dies before it gets the answer, the grant is
// taken back nevertheless.
func TestUndeliveredGrantWhoseNodeDiesDuringTheRetry(t *testing.T) {
	r := newRig(t)
	first := r.undeliveredGrant()
	again := r.acquire(2, "l", 0, time.Minute)
	again.GetAcquire().Attempt = first.Attempt
	again.GetAcquire().Attempt.SendCount = 2
	_, cancel := r.serveOverLink(again)
	cancel(true)
	r.commit()
	r.passGracePeriod()
	if len(r.view("l").Holders) != 0 {
		t.Fatal("an undelivered grant was not released")
	}
}

// A lost grant stays if its node is connected and asks again.
func TestOneShotGrantIsKeptForANodeThatAsksAgain(t *testing.T) {
	r := newRig(t)
	r.undeliveredGrant()
	r.grant(2, "l", 0) // gets the existing grant of the lease
	r.passGracePeriod()
	if len(r.view("l").Holders) != 1 {
		t.Fatal("a grant that was delivered was undone")
	}
}

// A client with its own lease disconnects, and the lock becomes free before the queue entry
// is cancelled. The grant is taken back, and the lease stays.
func TestGrantToADisconnectedClientIsReleased(t *testing.T) {
	for name, granted := range map[string]func(r *rig){
		"from the queue": func(r *rig) {
			r.grant(1, "l", time.Hour)
			_, cancel := r.serve(r.acquire(2, "l", 0, time.Minute))
			r.commit()
			cancel()
			r.release(1, "l")
		},
		"at once": func(r *rig) {
			_, cancel := r.serve(r.acquire(2, "l", 0, 0))
			cancel()
			r.commit()
		},
		"after its node has died": func(r *rig) {
			r.grant(1, "l", time.Hour)
			cmd := r.acquire(2, "l", 0, time.Minute)
			cmd.GetAcquire().Attempt = r.attempt(otherBoot)
			r.do(cmd)
			r.depose()
			r.elect()
			r.release(1, "l")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.create(2, time.Hour, 0)
			granted(r)
			if len(r.view("l").Holders) != 1 {
				t.Fatal("it was not granted the lock")
			}
			r.passGracePeriod()
			if len(r.view("l").Holders) != 0 || r.renew(2).Outcome != shardpb.Renewed_RENEWED {
				t.Errorf("held by %v, the lease: %v", r.view("l").Holders, r.renew(2).Outcome)
			}
		})
	}
}

func TestClientGoneLeavesTheQueue(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", time.Hour)
	for _, when := range []string{"after it was queued", "before it was queued"} {
		rep, cancel := r.serve(r.acquire(2, "l", time.Hour, time.Minute))
		if when == "after it was queued" {
			r.commit()
			cancel()
		} else {
			cancel()
			r.commit()
		}
		r.pass(0)
		if n := r.view("l").QueueLength; n != 0 {
			t.Errorf("%s: %d wait still", when, n)
		}
		if rep.code() != leasepb.Code_LOCK_HELD {
			t.Errorf("%s: got %+v", when, rep)
		}
	}
}

func TestOneShotGrantOfAClientThatIsGoneIsReleased(t *testing.T) {
	t.Run("granted at once", func(t *testing.T) {
		r := newRig(t)
		_, cancel := r.serve(r.acquire(1, "l", time.Hour, 0))
		cancel()
		r.commit()
		r.pass(0)
		if len(r.view("l").Holders) != 0 {
			t.Fatal("the lock is free")
		}
	})
	t.Run("granted from the queue", func(t *testing.T) {
		r := newRig(t)
		r.grant(1, "l", time.Hour)
		_, cancel := r.serve(r.acquire(2, "l", time.Hour, time.Minute))
		r.commit()
		cancel()
		r.release(1, "l") // is applied before the Cancel
		r.pass(0)
		if len(r.view("l").Holders) != 0 {
			t.Fatal("the lock is free")
		}
	})
	t.Run("with a key, the grant stays for the retry", func(t *testing.T) {
		r := newRig(t)
		cmd := r.acquire(1, "l", time.Hour, 0)
		cmd.Key = &leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)}
		_, cancel := r.serve(cmd)
		cancel()
		r.commit()
		r.pass(0)
		if len(r.view("l").Holders) != 1 {
			t.Fatal("a keyed grant was undone")
		}
	})
	t.Run("with a key, a grant from the queue stays for the retry", func(t *testing.T) {
		r := newRig(t)
		r.grant(1, "l", time.Hour)
		cmd := r.acquire(2, "l", time.Hour, time.Minute)
		cmd.Key = &leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)}
		_, cancel := r.serve(cmd)
		r.commit()
		cancel()
		r.release(1, "l")
		r.pass(0)
		if len(r.view("l").Holders) != 1 {
			t.Fatal("a keyed grant was undone")
		}
	})
	t.Run("a lease that holds more is not ended", func(t *testing.T) {
		r := newRig(t)
		r.grant(1, "l", time.Hour)
		r.grant(2, "other", time.Hour)
		_, cancel := r.serve(r.acquire(2, "l", 0, time.Minute))
		r.commit()
		cancel()
		r.release(1, "l")
		r.pass(0)
		if len(r.view("other").Holders) != 1 {
			t.Fatal("a lease in use was ended")
		}
	})
	t.Run("a repeated acquire of a held lock does not release it", func(t *testing.T) {
		r := newRig(t)
		r.grant(1, "l", time.Hour)
		_, cancel := r.serve(r.acquire(1, "l", 0, 0))
		cancel()
		r.commit()
		r.pass(0)
		if len(r.view("l").Holders) != 1 {
			t.Fatal("a lease in use was ended")
		}
	})
}

// Two attempts of a lease share a queue entry, and both get the grant.
func TestNewerAttemptJoinsTheQueueEntry(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", time.Hour)
	r.create(2, time.Hour, 0)
	first := r.do(r.acquire(2, "l", 0, 10*time.Second))
	r.pass(time.Second)
	second := r.do(r.acquire(2, "l", 0, 10*time.Second))
	if r.view("l").QueueLength != 1 {
		t.Fatal("the lease has two queue entries")
	}
	r.release(1, "l")
	if first.code() != leasepb.Code_OK || second.code() != leasepb.Code_OK || first.result.Grants[0].Token != second.result.Grants[0].Token {
		t.Fatalf("got %+v and %+v", first, second)
	}
}

// When the older attempt's wait is over, the newer attempt keeps the queue entry.
func TestOlderAttemptsWaitEnds(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", time.Hour)
	r.create(2, time.Hour, 0)
	first := r.do(r.acquire(2, "l", 0, 2*time.Second))
	r.pass(time.Second)
	second := r.do(r.acquire(2, "l", 0, 10*time.Second))
	r.pass(1010 * time.Millisecond)
	if first.code() != leasepb.Code_LOCK_HELD || second.heard || r.view("l").QueueLength != 1 {
		t.Fatalf("first got %+v, second %+v, %d wait", first, second, r.view("l").QueueLength)
	}
	r.release(1, "l")
	if second.code() != leasepb.Code_OK {
		t.Fatalf("second got %+v", second)
	}
}

// R13: when the newer attempt ends for any reason, the older one keeps its position in the
// queue and is granted in its turn.
func TestR13OlderAttemptOutlastsTheNewer(t *testing.T) {
	for name, end := range map[string]func(r *rig, cancel func(linkLost bool)){
		"its wait is over":   func(r *rig, _ func(bool)) { r.pass(2010 * time.Millisecond) },
		"its client is gone": func(r *rig, cancel func(bool)) { cancel(false); r.pass(0) },
		"its node is gone":   func(r *rig, cancel func(bool)) { cancel(true); r.passGracePeriod() },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.grant(1, "l", time.Hour)
			r.create(2, time.Hour, 0)
			older := r.do(r.acquire(2, "l", 0, time.Minute))
			behind := r.do(r.acquire(3, "l", time.Hour, time.Minute))
			cmd := r.acquire(2, "l", 0, 2*time.Second)
			cmd.GetAcquire().Attempt = r.attempt(otherBoot)
			newer, cancel := r.serveOverLink(cmd)
			r.commit()
			end(r, cancel)
			if newer.code() != leasepb.Code_LOCK_HELD || older.heard || r.view("l").QueueLength != 2 {
				t.Fatalf("newer got %+v, older %+v, %d wait", newer, older, r.view("l").QueueLength)
			}
			if err := r.s.leader.checkInvariants(); err != nil {
				t.Fatal(err)
			}
			r.release(1, "l")
			if older.code() != leasepb.Code_OK || behind.heard {
				t.Fatalf("the older attempt got %+v, the request behind it %+v", older, behind)
			}
		})
	}
}

// R-time: a new leader knows the waits of all attempts. An attempt that its node sends
// again waits for the remaining time; the other one ends.
func TestRTimeNewLeaderKeepsTheWaitsOfAllAttempts(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", time.Hour)
	r.create(2, time.Hour, 0)
	first := r.acquire(2, "l", 0, 10*time.Second)
	r.do(first)
	r.do(r.acquire(2, "l", 0, 3*time.Second))
	r.depose()
	r.elect()
	r.pass(time.Second)
	if n := len(r.s.leader.waiting.queuedRequests); n != 2 {
		t.Fatalf("the new leader knows %d attempts", n)
	}
	first.GetAcquire().Attempt.SendCount++
	first.GetAcquire().WaitMs = 6000
	again := r.do(first)
	r.pass(1010 * time.Millisecond)
	if n := len(r.s.leader.waiting.queuedRequests); n != 1 || again.heard || r.view("l").QueueLength != 1 {
		t.Fatalf("%d attempts wait in %d queue entries, and the one with time left got %+v", n, r.view("l").QueueLength, again)
	}
	r.pass(5 * time.Second)
	if again.code() != leasepb.Code_LOCK_HELD || r.view("l").QueueLength != 0 {
		t.Fatalf("got %+v, %d wait: the earlier try's wait went on", again, r.view("l").QueueLength)
	}
}

// A process that sends an attempt again discards the answers to the earlier send. The end
// of the earlier send must not end the later one.
func TestLaterTryReplacesTheEarlier(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", time.Hour)
	r.create(2, time.Hour, 0)
	cmd := r.acquire(2, "l", 0, time.Minute)
	cmd.GetAcquire().Attempt = r.attempt(otherBoot)
	earlier, lost := r.serve(cmd)
	r.commit()
	lost()
	r.turn(0)
	dismissed := r.log // the Cancel of the earlier send, applied after the later send
	r.log = nil
	cmd.GetAcquire().Attempt.SendCount++
	later, _ := r.serve(cmd)
	r.log = append(r.log, dismissed...)
	r.commit()
	r.pass(time.Second)
	if !earlier.heard || later.heard || r.view("l").QueueLength != 1 {
		t.Fatalf("the earlier got %+v, the later %+v, %d wait", earlier, later, r.view("l").QueueLength)
	}
	r.release(1, "l")
	if later.code() != leasepb.Code_OK {
		t.Fatalf("got %+v", later)
	}
}

// A one-shot grant is taken back only if its answer reached none of its attempts.
func TestOneShotGrantStaysIfItReachesOneAttempt(t *testing.T) {
	for name, gone := range map[string][]bool{"the first": {true, false}, "the second": {false, true}, "both": {true, true}} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.grant(1, "l", time.Hour)
			var cancels []func()
			for range gone {
				_, cancel := r.serve(r.acquire(2, "l", time.Hour, time.Minute))
				cancels = append(cancels, cancel)
			}
			r.commit()
			for i, cancel := range cancels {
				if gone[i] {
					cancel()
				}
			}
			r.release(1, "l") // is applied before the Cancels
			r.pass(0)
			holders, want := len(r.view("l").Holders), 1
			if gone[0] && gone[1] {
				want = 0
			}
			if holders != want {
				t.Errorf("%d holders, want %d", holders, want)
			}
		})
	}
}

// R14: after an expiry the lock stays closed for the lock-delay.
func TestR14LockDelay(t *testing.T) {
	r := newRig(t)
	r.create(1, ttl, 5*time.Second)
	r.grant(1, "l", 0)
	r.pass(ttl + 10*time.Millisecond)
	v := r.view("l")
	if !v.InLockDelay || v.LockDelayLeftMs != 5000 {
		t.Fatalf("lock-delay %v for %d ms", v.InLockDelay, v.LockDelayLeftMs)
	}
	waiting := r.do(r.acquire(2, "l", ttl, time.Minute))
	r.pass(4900 * time.Millisecond)
	if waiting.heard {
		t.Fatalf("a lock was granted during its lock-delay: %+v", waiting)
	}
	r.now += 200 * time.Millisecond
	r.turn(0)
	if v := r.view("l"); !v.InLockDelay || v.LockDelayLeftMs < 1 {
		t.Errorf("while the entry that ends the lock-delay is under way, %v for %d ms", v.InLockDelay, v.LockDelayLeftMs)
	}
	r.pass(0)
	if waiting.code() != leasepb.Code_OK {
		t.Fatalf("got %+v", waiting)
	}
}

// R8: the leader removes an idempotency key after its retention time, by an entry.
func TestR8KeysAreForgottenInTime(t *testing.T) {
	r := newRig(t)
	cmd := r.acquire(1, "l", time.Hour, 0)
	cmd.Key = &leasepb.IdempotencyKey{Hash: []byte("0123456789abcdef"), BodyHash: make([]byte, 16)}
	first := r.do(cmd)
	r.sleep(lease.KeyRetention - time.Second)
	if again := r.do(cmd); again.code() != leasepb.Code_OK || again.result.Grants[0].Token != first.result.Grants[0].Token {
		t.Fatalf("a retry got %+v", again)
	}
	if r.s.State.Stats().IdempotencyKeys != 1 {
		t.Fatal("the key was forgotten early")
	}
	r.pass(2 * time.Second)
	if r.s.State.Stats().IdempotencyKeys != 0 {
		t.Fatal("the key was not forgotten")
	}
}

// If very many leases expire at once, they end in small entries, a few at a time, so that
// other requests are applied in between.
func TestMassExpiryComesInSmallEntries(t *testing.T) {
	const leases = 10_000
	r := newRig(t)
	for n := range leases {
		r.create(n, ttl, 0)
	}
	r.now += ttl
	entries, ended := 0, 0
	for r.s.State.Stats().Leases > 0 {
		cmds := r.turn(0)
		if len(cmds) > maxExpires {
			t.Fatalf("%d entries open at once", len(cmds))
		}
		for _, cmd := range cmds {
			entries++
			ended += len(cmd.GetExpire().Leases)
			if n := len(cmd.GetExpire().Leases); n > expireBatch {
				t.Fatalf("an entry ends %d leases", n)
			}
		}
		r.commit()
	}
	if ended != leases || entries > leases/expireBatch+1 {
		t.Errorf("%d entries for %d leases", entries, ended)
	}
}

// The queue entries of many clients that disconnect at once are cancelled in the same way.
func TestManyClientsVanishAtOnce(t *testing.T) {
	r := newRig(t)
	r.grant(0, "l", time.Hour)
	var cancels []func()
	for n := range 5000 {
		_, cancel := r.serve(r.acquire(n+1, "l", time.Hour, time.Hour))
		cancels = append(cancels, cancel)
	}
	r.commit()
	for _, cancel := range cancels {
		cancel()
	}
	for range 100 {
		if n := len(r.turn(0)); n > maxCancels {
			t.Fatalf("%d entries open at once", n)
		}
		r.commit()
		r.now += proposalRetryPause
	}
	if n := r.view("l").QueueLength; n != 0 {
		t.Fatalf("%d wait still", n)
	}
}

// A follower has no timers and proposes no commands.
func TestFollowerProposesNothing(t *testing.T) {
	r := newRig(t)
	r.grant(1, "l", ttl)
	r.depose()
	for range 3 {
		r.now += 10 * ttl
		if cmds := r.turn(0); len(cmds) != 0 {
			t.Fatalf("a follower proposed %v", cmds)
		}
	}
}

// S4: a follower that installs a leader's snapshot has the same state.
func TestRestoreTakesTheSnapshotsState(t *testing.T) {
	from, to := newRig(t), newRig(t)
	from.create(1, ttl, 0)
	from.grant(1, "l", 0)
	var b bytes.Buffer
	if err := from.s.Snapshot().Encode(&b); err != nil {
		t.Fatal(err)
	}
	to.s.StopLeading()
	holders := func() int {
		v := to.s.Query(to.now, to.now, StaleLockQuery{Namespace: "jobs", Lock: "l"}).(*leasepb.LockView)
		return len(v.Holders)
	}
	install, err := to.s.Restore(&b)
	if err != nil {
		t.Fatal(err)
	}
	if holders() != 0 {
		t.Fatal("restored before it was asked for")
	}
	install()
	if holders() != 1 || to.s.State.Counter() != from.s.State.Counter() {
		t.Errorf("%d holders, and a counter of %d", holders(), to.s.State.Counter())
	}
	to.turn(0)
	if stats := to.s.Metrics.LatestStats.Load(); stats.HeldLocks != 1 {
		t.Errorf("the metrics report %+v", stats)
	}
	if _, err := to.s.Restore(strings.NewReader("nonsense")); err == nil {
		t.Error("a malformed snapshot was restored")
	}
}

// R1: the first leader of a new group proposes the group's initial ranges.
func TestR1LeaderOfANewGroupTakesItsRanges(t *testing.T) {
	r := newRig(t)
	if len(r.s.State.ActiveRanges()) != 1 {
		t.Fatalf("owns %v", r.s.State.ActiveRanges())
	}
	r.s.State = lease.New()
	r.s.initialRanges = nil
	if rep := r.do(r.acquire(1, "l", ttl, 0)); rep.code() != leasepb.Code_WRONG_GROUP {
		t.Fatalf("a group that owns nothing answered %+v", rep)
	}
	if _, ok := r.s.Query(r.now, r.now, &shardpb.LockQuery{Namespace: "jobs", Lock: "l"}).(error); !ok {
		t.Fatal("a group that owns nothing answered a read")
	}
}

func multiAcquire(r *rig, n int, wait time.Duration, locks ...string) *leasepb.Command {
	cmd := r.acquire(n, locks[0], 0, wait)
	for _, l := range locks[1:] {
		cmd.GetAcquire().Locks = append(cmd.GetAcquire().Locks, &leasepb.LockRequest{Namespace: "jobs", Lock: l, Permits: 1})
	}
	return cmd
}

// R13: a Cancel for a lock that the lease already holds ends no wait, and must not stop the
// timer of the wait.
func TestR13CancelOfAHeldLockEndsNoWait(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Hour, 0)
	r.create(2, time.Hour, 0)
	r.grant(1, "a", 0)
	r.grant(2, "b", 0)
	cmd := multiAcquire(r, 1, time.Second, "a", "b")
	r.do(cmd)
	a := cmd.GetAcquire()
	// The first Cancel of a request if its client disconnects. The node then dies.
	r.do(&leasepb.Command{Op: &leasepb.Command_Cancel{Cancel: &leasepb.Cancel{
		Lease: a.Lease, Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "a"}, Attempt: a.Attempt,
		Reason: leasepb.CancelReason_CANCEL_CLIENT_GONE}}})
	r.pass(time.Minute)
	if q := r.view("b").QueueLength; q != 0 {
		t.Errorf("a minute after a wait of 1s, %d wait still", q)
	}
}

// Answered attempts must not stay in memory.
func TestAttemptsThatWereAnsweredAreForgotten(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Hour, 0)
	r.create(2, time.Hour, 0)
	r.grant(1, "a", 0)
	for range 200 {
		r.do(r.acquire(2, "a", 0, time.Second)) // overlaps with the earlier one
		r.pass(600 * time.Millisecond)
	}
	if n := len(r.s.leader.waiting.queuedRequests); n > 2 {
		t.Errorf("%d attempts are kept", n)
	}
	if err := r.s.leader.checkInvariants(); err != nil {
		t.Error(err)
	}
}

// A request that raises the limit joins the queue behind an earlier one, and its own entry grants both.
func TestRequestThatItsOwnEntryGrantsFromTheQueue(t *testing.T) {
	r := newRig(t)
	permit := func(n int, limit int64) *reply {
		cmd := r.acquire(n, "l", time.Hour, time.Minute)
		l := cmd.GetAcquire().Locks[0]
		l.Mode, l.Limit, l.Resize = leasepb.Mode_MODE_PERMIT, limit, true
		return r.do(cmd)
	}
	for i, rep := range []*reply{permit(1, 1), permit(2, 1), permit(3, 3)} {
		if len(rep.result.GetGrants()) != 1 {
			t.Errorf("request %d got %+v", i+1, rep)
		}
	}
	if err := r.s.CheckIdle(); err != nil {
		t.Error(err)
	}
}
