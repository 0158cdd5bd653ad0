package webui

import (
	"cmp"
	"net/http"
	"slices"

	"lockd/api"
	"lockd/httpapi/internal/pagequery"
	"lockd/httpapi/internal/waitscan"
)

// awaitedLock is a lock with its longest wait, or with a wait that is part of a deadlock.
type awaitedLock struct {
	api.Wait
	Waiters  int64           // 0 if the scan has not reached the lock
	Holder   *api.WaitHolder // the one that is most likely dead; nil if there is none
	Sign     *lastSign       // of Holder
	Deadlock int             // numbers the deadlocks from 1; 0 if the wait is in none
}

func (c restCaller) scanWaits() (*waitscan.Result, error) {
	scan := new(waitscan.Result)
	c = c.with(pagequery.Options{Waits: scan})
	_, err := c.send(c.newRequest(http.MethodGet, "/v1/waits", http.NoBody))
	return scan, err
}

// groupByLock keeps the first wait for each lock.
func groupByLock(waits []api.Wait) (locks []*awaitedLock) {
	seen := make(map[api.LockName]*awaitedLock)
	for _, wait := range waits {
		l := seen[wait.LockName]
		if l == nil {
			l = &awaitedLock{Wait: wait}
			for i, h := range wait.Behind {
				if sign := lastSignOf(h); i == 0 || sign.severity() > l.Sign.severity() {
					l.Holder, l.Sign = &wait.Behind[i], sign
				}
			}
			seen[wait.LockName], locks = l, append(locks, l)
		}
		l.Waiters++
	}
	return locks
}

// troubleFirst returns the waits of deadlocks, then the locks of silent holders, and then the rest. Among equals, the
// longest wait comes first.
func troubleFirst(waits *api.Waits) (rows []*awaitedLock) {
	locks := groupByLock(waits.Waits)
	byName := make(map[api.LockName]*awaitedLock)
	for _, l := range locks {
		byName[l.LockName] = l
	}
	isDeadlocked := make(map[api.LockName]bool)
	for n, circle := range waits.Deadlocks {
		for i, waiter := range circle {
			row := deadlockRow(waiter, circle[(i+1)%len(circle)], byName[waiter.WaitsFor])
			row.Deadlock, isDeadlocked[row.LockName] = n+1, true
			rows = append(rows, row)
		}
	}
	locks = slices.DeleteFunc(locks, func(l *awaitedLock) bool { return isDeadlocked[l.LockName] })
	slices.SortStableFunc(locks, func(a, b *awaitedLock) int { return b.Sign.severity() - a.Sign.severity() })
	return append(rows, locks...)
}

// deadlockRow names the two leases of the deadlock, although the lock may have other holders and longer waits. The lock
// is nil if the scan has not reached it.
func deadlockRow(waiter, blocker api.DeadlockedLease, lock *awaitedLock) *awaitedLock {
	row := &awaitedLock{Wait: api.Wait{
		LockName: waiter.WaitsFor, Owner: waiter.Owner, LeaseID: cmp.Or(waiter.WaitingLeaseID, waiter.LeaseID),
	}}
	if waiter.BehindMultilock {
		row.Multilock = &api.WaitingMultilock{LeaseID: blocker.LeaseID, Owner: blocker.Owner}
	} else {
		row.Holder = &api.WaitHolder{LeaseID: blocker.LeaseID, Owner: blocker.Owner}
	}
	if lock == nil {
		return row
	}
	row.Waiters, row.WaitedMillis, row.BehindCount = lock.Waiters, lock.WaitedMillis, lock.BehindCount
	isBlocker := func(h api.WaitHolder) bool { return h.LeaseID == blocker.LeaseID }
	if i := slices.IndexFunc(lock.Behind, isBlocker); i >= 0 && row.Holder != nil {
		row.Holder = &lock.Behind[i]
	}
	return row
}

// IsTrouble reports whether somebody should look at the lock. A long wait alone is no reason: a standby has one.
func (l *awaitedLock) IsTrouble() bool { return l.Deadlock > 0 || l.Sign.severity() > 0 }
