package jobverdict

import (
	"context"
	"fmt"
	"slices"
	"time"

	"lockd/api"
	"lockd/internal/longlease"
)

// minOutdatedMargin is the least margin of standsFor. It covers an election, and the difference between two clocks.
const minOutdatedMargin = 10 * time.Second

// standsFor returns for how long after its end a run stands for a job with this hold. A lock can stay closed for
// longer, because time without a leader does not count and a restore starts it again. The next period has begun by then.
func standsFor(hold time.Duration) time.Duration { return hold + max(hold/2, minOutdatedMargin) }

// judgeLastRun judges a closed lock by the hold that has closed it.
func (l *lockCase) judgeLastRun(ctx context.Context) api.JobVerdict {
	holds, err := l.cluster.ReadHolds(ctx, l.name)
	if err != nil {
		return l.unreadableHistory(err)
	}
	if len(holds) == 0 {
		return l.verdictf(api.VerdictUnknown, "%s; lockd has no record of its last run", l.describeOpening())
	}
	last := &holds[0]
	l.lastRun = last
	v := l.judgeHold(last)
	if age := now().Sub(last.EndedAt.Time); v.Harmless && l.query.isScheduled() && age > standsFor(l.query.Hold) {
		return l.verdictf(api.VerdictOutdated, "%s, which was %s ago and so does not stand for this run; %s",
			describeHold(last), longlease.FormatSpan(age), l.describeOpening())
	}
	return v
}

// judgeFollowedRun judges the holder of an earlier verdict, which has ended.
func (l *lockCase) judgeFollowedRun(ctx context.Context) api.JobVerdict {
	holds, err := l.cluster.ReadHolds(ctx, l.name)
	if err != nil {
		return l.unreadableHistory(err)
	}
	// The holds are in the order of their ends, so the success of a repeat comes before the failure that it made up for.
	decides := func(h api.Hold) bool { return h.Token == l.query.token || h.Token > l.query.token && h.Succeeded() }
	if i := slices.IndexFunc(holds, decides); i >= 0 {
		return l.judgeHold(&holds[i])
	}
	return l.verdictf(api.VerdictUnknown, "the holder of %s has ended, and lockd has no record that it ran the job",
		l.fullName())
}

func (l *lockCase) judgeHold(h *api.Hold) api.JobVerdict {
	verdict := api.VerdictDone
	if h.NoRun {
		verdict = api.VerdictNoRun
	} else if h.End != api.HoldReleased || h.ExitStatus != nil && !h.Succeeded() {
		verdict = api.VerdictFailed
	}
	return l.verdictf(verdict, "%s; %s", describeHold(h), l.describeOpening())
}

func (l *lockCase) unreadableHistory(err error) api.JobVerdict {
	return l.withRecheck(l.verdictf(api.VerdictUnknown, "%s; cannot read how its last run ended: %v",
		l.describeOpening(), err))
}

func describeHold(h *api.Hold) string {
	verb, remark := "ran at", ""
	if h.NoRun || h.End == api.HoldForced {
		verb = "held the lock from"
	}
	if h.NoRun {
		remark = ", and did not run the job"
	}
	return fmt.Sprintf("%s %s %s for %s (%s)%s", quoteOwner(h.Owner), verb,
		h.AcquiredAt.UTC().Format(time.DateTime+" MST"), longlease.FormatSpan(h.Duration()), h.DescribeEnd(), remark)
}

func (l *lockCase) describeOpening() string {
	switch {
	case l.view.InLockDelay && l.view.LockDelayLeftMs > 0:
		return l.fullName() + " opens at " + longlease.FormatEnd(now(), millis(l.view.LockDelayLeftMs))
	case l.isFree():
		return l.fullName() + " is free now"
	default:
		return l.fullName() + " is not free"
	}
}
