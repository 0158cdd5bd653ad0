// Package jobverdict decides whether another run stands for a scheduled job that was refused (R48).
//
// A job that several hosts start together is refused on most of them, which is normal. But a job that is restarted
// after a crash, or that meets a freeze, is refused in the same way, and must not pass for a success. The node tells
// these cases apart for all clients. A verdict never affects who gets a lock.
package jobverdict

import (
	"context"
	"slices"
	"sync"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

const (
	// timeLimit bounds the time by which a verdict delays a response. Clients give a request five seconds.
	timeLimit = 3 * time.Second

	// The locks of a multi-lock are read up to maxLockReads times, while they are being decided.
	maxLockReads  = 15
	lockReadPause = 100 * time.Millisecond

	// The pause before a recheck grows by recheckStep up to maxRecheckPause, so a short run is judged soon after its end.
	recheckStep     = 200 * time.Millisecond
	maxRecheckPause = time.Second
	// maxRechecks ends a wait after about five minutes. It is only reached if elections keep restarting the count of a
	// holder's silence, or a group stays down.
	maxRechecks = 300
)

// Cluster reads what a verdict needs, linearizably. It must return only what the caller may read.
type Cluster interface {
	ReadLock(ctx context.Context, name api.LockName) (*leasepb.LockView, error)
	// ReadHolds returns the history of a lock, the newest hold first.
	ReadHolds(ctx context.Context, name api.LockName) ([]api.Hold, error)
	// ReadLease returns at least the TTL and the times of a lease.
	ReadLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error)
}

// OfRefusal judges a refused acquire. blocking has the locks that the refusal shows.
func OfRefusal(
	ctx context.Context, c Cluster, q Query, wanted []*leasepb.LockRequest, blocking []*leasepb.LockView,
) api.JobVerdict {
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	defer cancel()
	locks := make([]lockCase, len(wanted))
	for i, w := range wanted {
		locks[i] = lockCase{cluster: c, name: api.LockName{Namespace: w.Namespace, Lock: w.Lock}}
		locks[i].query = Query{Hold: q.Hold, TTL: q.TTL, Mode: w.Mode}
		isWanted := func(v *leasepb.LockView) bool { return v.Namespace == w.Namespace && v.Lock == w.Lock }
		if at := slices.IndexFunc(blocking, isWanted); at >= 0 {
			locks[i].view = blocking[at]
		}
	}
	// Another run of the job would have all its locks, and a refusal may leave out those of other groups.
	if q.isScheduled() && (len(locks) > 1 || locks[0].view == nil) {
		readUntilSettled(ctx, locks)
	}
	worst := locks[0].judge(ctx)
	for i := 1; i < len(locks); i++ {
		if v := locks[i].judge(ctx); severity(v.Verdict) > severity(worst.Verdict) {
			worst = v
		}
	}
	if worst.Harmless && q.isScheduled() {
		if v, found := judgeSeparateRuns(locks); found {
			return v
		}
	}
	return worst
}

// OfLock judges a lock that was just read, usually for a recheck.
func OfLock(ctx context.Context, c Cluster, q Query, view *leasepb.LockView) api.JobVerdict {
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	defer cancel()
	name := api.LockName{Namespace: view.Namespace, Lock: view.Lock}
	return (&lockCase{cluster: c, query: q, name: name, view: view}).judge(ctx)
}

// bySeverity orders the verdicts. Of several locks, the one with the most severe verdict decides.
var bySeverity = []api.Verdict{
	api.VerdictBusy, api.VerdictDone, api.VerdictPending,
	api.VerdictUnknown, api.VerdictQueued, api.VerdictOutdated, api.VerdictFailed, api.VerdictSilent, api.VerdictNoRun,
}

func severity(v api.Verdict) int { return slices.Index(bySeverity, v) }

func isHarmless(v api.Verdict) bool {
	return v == api.VerdictBusy || v == api.VerdictDone || v == api.VerdictPending
}

// readUntilSettled reads locks that other hosts may be acquiring at this moment. A reservation can belong to a host
// that is about to be refused too, so it gets time to be decided. A free lock is read twice, because another host may
// have got all locks between the read of one and that of the next.
func readUntilSettled(ctx context.Context, locks []lockCase) {
	isReserved := func(l lockCase) bool { return l.view.GetReserved() }
	wasDecided := false
	for reads := 1; ; reads++ {
		readAll(ctx, locks)
		isDecided := !slices.ContainsFunc(locks, isReserved)
		isSettled := isDecided && (wasDecided || !slices.ContainsFunc(locks, lockCase.isFree))
		if isSettled || reads == maxLockReads {
			return
		}
		wasDecided = isDecided
		select {
		case <-ctx.Done():
			return
		case <-time.After(lockReadPause):
		}
	}
}

func readAll(ctx context.Context, locks []lockCase) {
	var reads sync.WaitGroup
	for i := range locks {
		l := &locks[i]
		reads.Go(func() { l.view, l.readErr = l.cluster.ReadLock(ctx, l.name) })
	}
	reads.Wait()
}
