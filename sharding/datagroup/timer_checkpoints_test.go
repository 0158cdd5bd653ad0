package datagroup

import (
	"strconv"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// checkpoints returns how many entries with checkpoints the shard has proposed.
func (r *rig) checkpoints() (count int) {
	for _, cmd := range r.proposed {
		if cmd.GetCheckpointTimers() != nil {
			count++
		}
	}
	return count
}

// replaceLeader makes the shard the leader of a new term. All entries are committed.
func (r *rig) replaceLeader() {
	r.depose()
	r.elect()
}

// R25: the leader logs that the client of a lease is silent, and the next leader starts the
// lease from there.
func TestR25SilentLeaseGoesOnUnderTheNextLeader(t *testing.T) {
	r := newRig(t)
	r.create(1, 10*time.Second, 0)
	r.pass(5 * time.Second)
	r.pass(3 * time.Second)
	r.replaceLeader()
	if r.pass(5*time.Second - time.Millisecond); !r.isAlive(1) {
		t.Fatal("the lease has ended before the time that the log has for it")
	}
	if r.pass(10 * time.Millisecond); r.isAlive(1) {
		t.Error("the lease has started in full")
	}
}

// R25: from the proposal of a checkpoint on, a keepalive needs a renewal in the log. The next
// leader then starts the lease in full.
func TestR25KeepaliveOfASilentLease(t *testing.T) {
	r := newRig(t)
	r.create(1, 10*time.Second, 0)
	r.now += 5 * time.Second
	if cmds := r.turn(0); len(cmds) != 1 || cmds[0].GetCheckpointTimers().Leases[0].RemainingMs != 5000 {
		t.Fatalf("proposed %v", cmds)
	}
	refused := func(when string) {
		t.Helper()
		if o := r.renew(1); o.Outcome != shardpb.Renewed_RENEWED_EXPIRING {
			t.Fatalf("%s, a keepalive is answered with %+v", when, o)
		}
	}
	refused("while the checkpoint is proposed")
	r.commit()
	refused("when it is applied")
	if cmds := r.turn(0); len(cmds) != 1 || cmds[0].GetCheckpointTimers().Leases[0].RemainingMs != 0 {
		t.Fatalf("proposed %v", cmds)
	}
	refused("while the renewal is proposed")
	r.commit()
	if o := r.renew(1); o.Outcome != shardpb.Renewed_RENEWED || o.ExpiresIn != 10*time.Second {
		t.Fatalf("renewed: %+v", o)
	}
	r.replaceLeader()
	if r.pass(10*time.Second - time.Millisecond); !r.isAlive(1) {
		t.Error("S3: the lease has ended within its TTL after a keepalive")
	}
}

// R25: a new leader that finds a checkpoint renews the lease in the log, too.
func TestR25NextLeaderRenewsInTheLog(t *testing.T) {
	r := newRig(t)
	r.create(1, 10*time.Second, 0)
	r.pass(5 * time.Second)
	r.replaceLeader()
	if o := r.renew(1); o.Outcome != shardpb.Renewed_RENEWED_EXPIRING {
		t.Fatalf("renewed without an entry: %+v", o)
	}
	r.keepAlive(1)
	r.replaceLeader()
	if r.pass(10*time.Second - time.Millisecond); !r.isAlive(1) {
		t.Error("S3: the lease has ended within its TTL after a keepalive")
	}
}

// A checkpoint that was certainly not proposed changes nothing, and is tried again.
func TestRefusedCheckpoint(t *testing.T) {
	r := newRig(t)
	r.create(1, 10*time.Second, 0)
	r.create(2, 10*time.Second, 0)
	r.now += 5 * time.Second
	r.turn(0)
	r.refuse()
	if o := r.renew(1); o.Outcome != shardpb.Renewed_RENEWED {
		t.Errorf("renewed: %+v", o)
	}
	if cmds := r.turn(0); len(cmds) != 0 {
		t.Errorf("proposed %v again at once", cmds)
	}
	r.now += checkpointPause
	if cmds := r.turn(0); len(cmds) != 1 || len(cmds[0].GetCheckpointTimers().GetLeases()) != 1 {
		t.Errorf("proposed %v, want a checkpoint of the lease that is silent", cmds)
	}
}

// While the outcome of a checkpoint is unknown, the next leader may know it.
func TestR25UnknownOutcomeOfACheckpoint(t *testing.T) {
	r := newRig(t)
	r.create(1, 10*time.Second, 0)
	r.now += 5 * time.Second
	r.turn(0)
	r.loseOutcomes()
	if o := r.renew(1); o.Outcome != shardpb.Renewed_RENEWED_EXPIRING {
		t.Errorf("renewed: %+v", o)
	}
}

// Clients that renew their leases in time cause no entries, and neither do short holds.
func TestHealthyLeasesNeedNoCheckpoints(t *testing.T) {
	r := newRig(t)
	r.create(1, 30*time.Second, 0)
	for i := range 100 {
		r.grant(10+i, "short", 30*time.Second)
		r.pass(10 * time.Second)
		r.release(10+i, "short")
		r.renew(1)
	}
	if n := r.checkpoints(); n != 0 {
		t.Errorf("%d entries", n)
	}
}

// What is left of long leases and lock-delays is logged again each minute.
func TestLongTimersAreLoggedEachMinute(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Hour, 2*time.Hour)
	r.grant(1, "l", 0)
	passMinutes := func(n int) {
		for range n {
			r.pass(time.Minute)
		}
	}
	passMinutes(50)
	r.replaceLeader()
	if passMinutes(9); !r.isAlive(1) {
		t.Fatal("the lease has ended early")
	}
	if passMinutes(3); r.isAlive(1) {
		t.Fatal("the change of leader has added more than a minute")
	}
	passMinutes(100)
	r.replaceLeader()
	if passMinutes(17); !r.view("l").InLockDelay {
		t.Fatal("the lock-delay has ended early")
	}
	if passMinutes(5); r.view("l").InLockDelay {
		t.Error("the change of leader has added more than a minute to the lock-delay")
	}
}

// R25: long timers share their entries, whenever each has started, and none waits longer than a minute for its next.
func TestR25LongTimersShareEntries(t *testing.T) {
	const locks, step = 800, 100 * time.Millisecond
	r := newRig(t)
	loggedAt := make(map[string]time.Duration)
	pass := func() {
		seen := len(r.proposed)
		r.pass(step)
		for _, cmd := range r.proposed[seen:] {
			for _, c := range cmd.GetCheckpointTimers().GetLockDelays() {
				loggedAt[c.LockDelay.Lock.Lock] = r.now
			}
		}
	}
	requireRecent := func() {
		t.Helper()
		for lock, at := range loggedAt {
			if age := r.now - at; age > checkpointInterval+step {
				t.Fatalf("the remaining time of %s was last logged %v ago", lock, age)
			}
		}
	}
	for n := 1; n <= locks; n++ {
		lock := strconv.Itoa(n)
		r.create(n, time.Second, time.Hour)
		r.grant(n, lock, 0)
		loggedAt[lock] = r.now + time.Second // when the lease expires
		pass()
		requireRecent()
	}
	r.pass(time.Second)
	before := r.checkpoints()
	const minutes = 3
	for range minutes * time.Minute / step {
		pass()
		requireRecent()
	}
	if got, want := r.checkpoints()-before, minutes*(locks/lockDelayBatch+1); got != want {
		t.Errorf("%d lock-delays wrote %d entries in %d minutes, want %d", locks, got, minutes, want)
	}
}

// Before a transfer, the leader logs the remaining time of each lease from which it has heard
// nothing, and of each lock-delay.
func TestTransferKeepsRemainingTimes(t *testing.T) {
	r := newRig(t)
	for n := 1; n <= 3; n++ {
		r.create(n, 10*time.Second, 10*time.Second)
		r.grant(n, string(rune('a'+n)), 0)
	}
	r.replaceLeader()
	r.pass(3 * time.Second)
	r.renew(1)
	transfer := func() {
		t.Helper()
		r.transferredTo = 0
		if err := routing.TransferLeadership(r, 2); err != nil || r.transferredTo != 0 {
			t.Fatal("the leadership was transferred before the remaining times are in the log")
		}
		if r.pass(0); r.transferredTo != 2 {
			t.Fatal("the leadership was not transferred")
		}
		r.replaceLeader()
	}
	transfer()
	if r.pass(7*time.Second - time.Millisecond); !r.isAlive(2) || !r.isAlive(3) {
		t.Fatal("a silent lease has ended early")
	}
	if r.pass(10 * time.Millisecond); r.isAlive(2) || r.isAlive(3) || !r.isAlive(1) {
		t.Fatal("only the silent leases should have ended")
	}
	r.pass(4 * time.Second)
	transfer()
	if r.pass(6*time.Second - 20*time.Millisecond); !r.view("c").InLockDelay {
		t.Error("the lock-delay has ended early")
	}
	if r.pass(20 * time.Millisecond); r.view("c").InLockDelay {
		t.Error("the lock-delay has started again")
	}
}

// A transfer does not wait for a log that accepts nothing, and needs no entry if there is
// nothing to log.
func TestTransferDoesNotWaitForLong(t *testing.T) {
	r := newRig(t)
	if err := routing.TransferLeadership(r, 2); err != nil || r.transferredTo != 2 {
		t.Error("the transfer of an empty group waits")
	}
	r.transferredTo = 0
	r.create(1, 10*time.Second, 0)
	r.replaceLeader()
	r.pass(time.Second)
	if err := routing.TransferLeadership(r, 3); err != consensus.ErrCannotTakeOver || len(r.turn(0)) > 0 {
		t.Errorf("a node that cannot lead is asked: %v", err)
	}
	if err := routing.TransferLeadership(r, 2); err != nil {
		t.Error(err)
	}
	r.now += routing.MaxCheckpointDelay
	if r.turn(0); r.transferredTo != 2 {
		t.Error("the transfer still waits")
	}
}

// A checkpoint that was proposed before a range was frozen can be applied when the range is
// already thawed. No keepalive is answered in between.
func TestR25CheckpointBehindAThaw(t *testing.T) {
	r := newRig(t)
	r.create(1, 10*time.Second, 0)
	move := &leasepb.Move{Number: 7, Ranges: []*leasepb.HashRange{{First: lease.HashNamespace("jobs"), Last: lease.HashNamespace("jobs")}}}
	r.propose(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}})
	r.propose(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}})
	r.now += 5 * time.Second
	r.turn(0) // proposes the checkpoint
	late := r.log[2:]
	r.log = r.log[:2]
	r.commit()
	if o := r.renew(1); o.Outcome != shardpb.Renewed_RENEWED_EXPIRING {
		t.Fatalf("renewed before the checkpoint is applied: %+v", o)
	}
	r.log = late
	r.commit()
	r.keepAlive(1)
	r.replaceLeader()
	if r.pass(10*time.Second - time.Millisecond); !r.isAlive(1) {
		t.Error("S3: the lease has ended within its TTL after a keepalive")
	}
}

// An Expire that was proposed before a range was frozen can be applied when the range is already
// thawed. A lock that the lease gets in between is not promised for the time after that.
func TestS3GrantBetweenThawAndExpire(t *testing.T) {
	r := newRig(t)
	r.create(1, 10*time.Second, 0)
	move := &leasepb.Move{Number: 7, Ranges: []*leasepb.HashRange{{First: lease.HashNamespace("jobs"), Last: lease.HashNamespace("jobs")}}}
	r.propose(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}})
	r.propose(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}})
	granted := r.propose(r.acquire(1, "a", 0, 0))
	r.now += 10 * time.Second
	r.turn(0) // proposes the Expire
	late := r.log[3:]
	r.log = r.log[:3]
	r.commit()
	r.log = late
	r.commit()
	if granted.code() != leasepb.Code_OK || r.isAlive(1) {
		t.Fatalf("the lease was to get the lock and then end: %v", granted.result)
	}
	if told := granted.result.ExpiresInMs; told != 0 {
		t.Errorf("S3: the lock was promised for %d ms, and the lease has ended at once", told)
	}
}

// A lease that no older entry ends is soon promised its time again, also without a keepalive.
func TestThawedLeaseIsTrustedAgain(t *testing.T) {
	r := newRig(t)
	r.create(1, 10*time.Second, 0)
	r.now += 5 * time.Second
	r.create(2, 10*time.Second, 0)
	move := &leasepb.Move{Number: 7, Ranges: []*leasepb.HashRange{{First: lease.HashNamespace("jobs"), Last: lease.HashNamespace("jobs")}}}
	r.propose(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}})
	r.propose(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}})
	r.now += 5 * time.Second
	r.pass(0) // proposes the Expire of the first lease, and a checkpoint of the second one
	granted := r.do(r.acquire(2, "a", 0, 0))
	if told := granted.result.ExpiresInMs; r.isAlive(1) || told < 5000 {
		t.Errorf("the lock is promised for %d ms", told)
	}
}

// A change of the TTL that was proposed before a range was frozen can be applied when the range is
// already thawed. What a keepalive promises in between stays true.
func TestS3ChangeOfTTLBehindAThaw(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Minute, 0)
	r.now += 20 * time.Second
	move := &leasepb.Move{Number: 7, Ranges: []*leasepb.HashRange{{First: lease.HashNamespace("jobs"), Last: lease.HashNamespace("jobs")}}}
	r.propose(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}})
	r.propose(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}})
	changed := r.changeTTL(1, 5*time.Second)
	late := r.log[2:]
	r.log = r.log[:2]
	r.commit()
	promised := r.renew(1).ExpiresIn
	r.log = late
	r.commit()
	if v, ok := changed.answer.(*leasepb.LeaseView); !ok || v.TtlMs != 5000 {
		t.Errorf("answered %v, %v", changed.answer, changed.err)
	}
	if r.pass(max(0, promised-time.Millisecond)); !r.isAlive(1) {
		t.Errorf("S3: the lease has ended within %v, for which a keepalive promised it", promised)
	}
	if o := r.keepAlive(1); o.Ttl != 5*time.Second || o.ExpiresIn == 0 {
		t.Errorf("a later keepalive gives %+v", o)
	}
}

// An Expire can follow behind such a change of the TTL.
func TestS3ExpireBehindAChangeOfTTLBehindAThaw(t *testing.T) {
	r := newRig(t)
	r.create(1, 10*time.Second, 0)
	r.now += 4 * time.Second
	move := &leasepb.Move{Number: 7, Ranges: []*leasepb.HashRange{{First: lease.HashNamespace("jobs"), Last: lease.HashNamespace("jobs")}}}
	r.propose(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}})
	r.propose(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}})
	r.changeTTL(1, 5*time.Second)
	r.now += 10 * time.Second
	r.turn(0) // proposes the Expire
	late := r.log[3:]
	r.log = r.log[:3]
	r.commit()
	promised := r.renew(1).ExpiresIn
	r.log = late
	if r.commit(); !r.isAlive(1) && promised > 0 {
		t.Errorf("S3: a keepalive promised %v, and the lease has ended at once", promised)
	}
}
