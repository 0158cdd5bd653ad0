package jobverdict

import (
	"context"
	"fmt"
	"slices"
	"time"

	"lockd/api"
	"lockd/lease/leasepb"
)

// lockCase is one lock of a refused job.
type lockCase struct {
	cluster Cluster
	query   Query
	name    api.LockName
	view    *leasepb.LockView // nil if the lock was not read; other requests may share it
	readErr error
	lastRun *api.Hold // that has closed the lock, once judge has read it
}

func (l lockCase) isFree() bool {
	return l.view != nil && len(l.view.Holders) == 0 && !l.view.Reserved && !l.view.InLockDelay
}

func (l *lockCase) judge(ctx context.Context) api.JobVerdict {
	if l.readErr != nil {
		return l.withRecheck(l.verdictf(api.VerdictUnknown, "%s cannot be read: %v", l.fullName(), l.readErr))
	}
	isTaken := len(l.view.GetHolders()) > 0 || l.view.GetReserved()
	isFollowed := func(h *leasepb.Holder) bool { return h.Token == l.query.token }
	if l.query.token != 0 && !slices.ContainsFunc(l.view.Holders, isFollowed) {
		// After the failure of a retryable run, the next holder may still do the job.
		if v := l.judgeFollowedRun(ctx); v.Harmless || v.Recheck != "" || !isTaken {
			return v
		}
	}
	switch {
	case len(l.view.GetHolders()) > 0:
		return l.judgeHolders(ctx)
	case l.view.GetReserved() && l.query.isScheduled():
		return l.withRecheck(l.verdictf(api.VerdictPending, "%s is reserved for a multi-lock", l.fullName()))
	case l.view.GetInLockDelay():
		return l.judgeLastRun(ctx)
	case !l.query.isScheduled():
		return l.verdictf(api.VerdictBusy, "%s is not free", l.fullName())
	case l.view.QueueLength > 0:
		return l.verdictf(api.VerdictQueued, "no run has %s, but others are waiting for it", l.fullName())
	default:
		return l.verdictf(api.VerdictQueued, "no run has %s, so the job may be running on no host", l.fullName())
	}
}

func (l *lockCase) fullName() string { return l.name.Namespace + "/" + l.name.Lock }

func (l *lockCase) verdictf(v api.Verdict, format string, args ...any) api.JobVerdict {
	return api.JobVerdict{Verdict: v, Harmless: isHarmless(v), Detail: fmt.Sprintf(format, args...), LockName: l.name}
}

// withRecheck lets a scheduled job query again, with l.query. After maxRechecks, what is still open is unknown.
func (l *lockCase) withRecheck(v api.JobVerdict) api.JobVerdict {
	if !l.query.isScheduled() {
		return v
	}
	if l.query.rechecks >= maxRechecks {
		return l.verdictf(api.VerdictUnknown, "after minutes, lockd still cannot tell whether the job is running: %s",
			v.Detail)
	}
	next := l.query
	next.rechecks++
	v.Recheck = next.String()
	v.RetryAfterMillis = min(time.Duration(next.rechecks)*recheckStep, maxRecheckPause).Milliseconds()
	return v
}

// now returns the time for sentences. They use UTC, because the node does not know its caller's zone.
func now() time.Time { return time.Now().UTC() }

func millis(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
