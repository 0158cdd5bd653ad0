package datagroup

import (
	"fmt"
	"testing"
	"time"

	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// followWakeups runs the turns that the shard requests for a while, and calls afterTurn before their entries commit.
func (r *rig) followWakeups(d time.Duration, afterTurn func()) {
	end := r.now + d
	for {
		r.turn(0)
		afterTurn()
		if len(r.log) > 0 {
			r.commit()
			continue
		}
		wake := r.s.leader.nextWakeup()
		if wake == 0 || wake > end {
			r.now = end
			return
		}
		r.now = max(r.now, wake)
	}
}

// R25: no request can tell whether a timer was built at the election or later.
func TestR25LazyTimersCountFromTheElection(t *testing.T) {
	const plain, silent, promised, forced = 11, 12, 13, 14
	requests := map[string]func(r *rig, n int) any{
		"none":      func(*rig, int) any { return nil },
		"keepalive": func(r *rig, n int) any { return []renewal{r.renew(n), r.keepAlive(n)} },
		"unconfirmed keepalive": func(r *rig, n int) any {
			r.s.ExpectQuery(r.now, keepaliveOf(n))
			return nil
		},
		"read of the lock": func(r *rig, n int) any { return r.view(fmt.Sprint(n)) },
		"read of the lease": func(r *rig, n int) any {
			return r.s.Query(r.now, r.now, &shardpb.LeaseQuery{Lease: keepaliveOf(n).Leases})
		},
		"acquire":     func(r *rig, n int) any { return r.do(r.acquire(n, "other", 0, 0)).result },
		"shorter TTL": func(r *rig, n int) any { return r.changeTTL(n, time.Second).heard() },
		"release": func(r *rig, n int) any {
			r.release(n, fmt.Sprint(n))
			return r.renew(n)
		},
	}
	history := func(pageSize, n int, request func(*rig, int) any) string {
		r := newRig(t)
		for i := range 5 { // for the first pages
			r.grant(i, fmt.Sprint(i), time.Hour)
			r.do(forceRelease(fmt.Sprint(i), time.Hour))
			r.create(i+5, time.Hour, 0)
		}
		r.grant(plain, fmt.Sprint(plain), 20*time.Second)
		r.grant(silent, fmt.Sprint(silent), 10*time.Second)
		r.grant(promised, fmt.Sprint(promised), 25*time.Second)
		r.changeTTL(promised, 14*time.Second)
		r.grant(forced, fmt.Sprint(forced), time.Hour)
		r.do(forceRelease(fmt.Sprint(forced), 15*time.Second))
		r.pass(5 * time.Second)
		r.s.config.EntryBudget = pageSize
		r.replaceLeader()
		r.now += 2 * time.Second
		seen := fmt.Sprintln(request(r, n))
		for range 30 {
			r.followWakeups(990*time.Millisecond, func() {
				if err := r.s.CheckLeader(); err != nil {
					t.Fatal(err)
				}
			})
			stats := r.s.State.Stats()
			seen += fmt.Sprint(stats.Leases, stats.LockDelays, r.s.State.HasPromise(leaseID(promised)), ";")
		}
		return seen
	}
	for name, request := range requests {
		for _, n := range []int{plain, silent, promised, forced} {
			if lazy, eager := history(1, n, request), history(100, n, request); lazy != eager {
				t.Errorf("%s of lease %d:\n got %s\nwant %s", name, n, lazy, eager)
			}
		}
	}
}

// Each turn of an election, a hand-over and a mass expiry handles a bounded number of timers, and together they
// handle all (R25).
func TestTurnsDoNotGrowWithTheLeases(t *testing.T) {
	const leases = 4 * timerPageSize
	r := newRig(t)
	for n := range leases {
		r.create(n, time.Minute, 0)
	}
	requireSteps := func(what string, d time.Duration, limit int, count func() int) {
		t.Helper()
		done := 0
		r.followWakeups(d, func() {
			if step := count() - done; step > limit {
				t.Fatalf("one turn has %s %d timers, want at most %d", what, step, limit)
			}
			done = count()
		})
		if done != leases {
			t.Fatalf("%s %d of %d timers", what, done, leases)
		}
	}
	proposed := func(count func(*leasepb.Command) int) (sum int) {
		for _, cmd := range r.proposed {
			sum += count(cmd)
		}
		return sum
	}

	r.replaceLeader()
	requireSteps("built", 10*time.Second, timerPageSize, r.s.leader.timers.leaseTimers.Len)

	if err := routing.TransferLeadership(r, 2); err != nil {
		t.Fatal(err)
	}
	requireSteps("checkpointed", routing.MaxCheckpointDelay/2, timerPageSize, func() int {
		logged := proposed(func(cmd *leasepb.Command) int { return len(cmd.GetCheckpointTimers().GetLeases()) })
		if r.transferredTo != 0 && logged < leases {
			t.Fatalf("the leadership was transferred after %d checkpoints", logged)
		}
		return logged + r.s.leader.timers.leaseTimers.queuedCheckpoints()
	})
	if r.transferredTo != 2 {
		t.Fatal("the leadership was not transferred")
	}

	r.replaceLeader()
	requireSteps("expired", 51*time.Second, maxExpires*expireBatch, func() int {
		return proposed(func(cmd *leasepb.Command) int { return len(cmd.GetExpire().GetLeases()) })
	})
}

func TestObsoleteCheckpointsAreSkippedInSteps(t *testing.T) {
	r := newRig(t)
	timers := &r.s.leader.timers.leaseTimers
	stopped := timers.applyChange(r.now, leaseID(1), leaseTimer(1, time.Minute))
	timers.stopTimer(stopped.id)
	for range 3 * maxTimerChecks {
		timers.dueCheckpoints = append(timers.dueCheckpoints, stopped)
	}
	turns := 0
	r.followWakeups(time.Second, func() { turns++ })
	if left := timers.queuedCheckpoints(); turns != 3 || left != 0 {
		t.Errorf("%d are left after %d turns, want 0 after 3", left, turns)
	}
}

func TestDelayedTasksRunInOrderAndInSteps(t *testing.T) {
	r := newRig(t)
	r.s.leader.scheduleTask(time.Hour, func() { t.Error("a task has run early") })
	done, before := 0, 0
	for i := range 3 * maxTasksPerCall {
		r.s.leader.scheduleTask(time.Second, func() {
			if done != i {
				t.Fatalf("task %d has run at position %d", i, done)
			}
			done++
		})
	}
	r.followWakeups(time.Second, func() {
		if done-before > maxTasksPerCall {
			t.Fatalf("%d tasks have run together", done-before)
		}
		before = done
	})
	if done != 3*maxTasksPerCall {
		t.Errorf("%d tasks have run", done)
	}
}
