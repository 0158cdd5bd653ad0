package users

import (
	"time"

	"lockd/test/internal/history"
)

// DeployCommits lets several threads request one lock at about the same time, most of them with supersede (R33).
func (u *User) DeployCommits(namespace string) {
	lock := u.DrawLock(namespace)
	u.inBurst(func(t *User) { t.deploy(lock, 0) })
}

// DeployRuns is DeployCommits with ranks, which are out of order and often equal. Some requests have none, and
// sometimes an operator clears the rank (R41).
func (u *User) DeployRuns(namespace string) {
	lock, firstRun := u.DrawLock(namespace), u.lastRun.Add(2)
	u.inBurst(func(t *User) {
		switch n := t.IntN(100); {
		case n < 5:
			t.sendOne(history.Operation{Kind: history.KindClearRank, Namespace: namespace, Lock: lock.Lock}, Lease{})
		case n < 15:
			t.deploy(lock, 0)
		default:
			t.deploy(lock, firstRun+t.Int64N(5))
		}
	})
}

// inBurst runs work in several threads at about the same time.
func (u *User) inBurst(work func(*User)) {
	var waits []func()
	for range 3 + u.IntN(3) {
		waits = append(waits, u.fork(func(t *User) {
			t.pause()
			work(t)
		}))
	}
	for _, wait := range waits {
		wait()
	}
}

// deploy requests a lock with a lease of any namespace, or with a one-shot lease.
func (u *User) deploy(lock history.Operation, rank int64) {
	l := Lease{Home: lock.Namespace, TTL: u.Between(time.Second, MaxTTL)}
	if u.Chance(0.4) {
		if l.Home = u.randomNamespace(); !u.Create(&l) {
			return
		}
		stop := u.KeepAlive(l)
		defer u.Revoke(l)
		defer stop()
	}
	o := u.drawOptions()
	if o.Wait == 0 && (rank == 0 || u.Chance(0.7)) { // a refused try must not raise the rank
		o.Wait = u.Between(50*time.Millisecond, 500*time.Millisecond)
	}
	o.Supersedes, o.Rank = rank != 0 || u.Chance(0.8), rank
	if o.Supersedes && u.Chance(0.7) {
		o.IdempotencyKey = o.Owner
	}
	if held := u.Acquire(&l, []history.Operation{lock}, o); held != nil {
		u.Work(held)
		u.Release(l, held)
	}
}

// continuesWait decides whether to send a superseding request again under its key, although its wait has ended. A
// client does so for the next round of a long wait or after it has left, and a proxy with a late copy.
func (u *User) continuesWait(r *Request) bool {
	if !r.Supersedes || r.IdempotencyKey == "" {
		return false
	}
	switch r.Outcome {
	case history.OutcomeRefused, history.OutcomeBlocked, history.OutcomeSuperseded:
	case history.OutcomeUnknown:
		if r.LeavesAfter == 0 {
			return false // an ordinary retry
		}
	default:
		return false
	}
	return u.Chance(0.5)
}
