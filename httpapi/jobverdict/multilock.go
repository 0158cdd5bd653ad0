package jobverdict

import (
	"bytes"
	"time"

	"lockd/api"
	"lockd/lease/leasepb"
)

// maxClockDifference is how far apart two groups may date one moment.
const maxClockDifference = time.Minute

// lockUse is the run that has one exclusive lock of a multi-lock, or has left it closed.
type lockUse struct {
	lock  *lockCase
	owner string
	lease []byte    // nil if the run has ended, because the history has no leases
	ended *api.Hold // nil if it has not
	// grantedAtMs is the time of the entry that granted the lock, or 0 if it is unknown.
	grantedAtMs int64
}

// judgeSeparateRuns finds two locks that different runs have or had. Each run may be fine, but none has done the work
// that needs both locks. The locks must have been judged.
func judgeSeparateRuns(locks []lockCase) (v api.JobVerdict, found bool) {
	var uses []lockUse
	for i := range locks {
		use, isUsed := locks[i].exclusiveUse()
		if !isUsed {
			continue
		}
		for _, earlier := range uses {
			if earlier.mayBeSameRun(use) {
				continue
			}
			verb := "hold"
			if earlier.ended != nil || use.ended != nil {
				verb = "took separately"
			}
			return use.lock.verdictf(api.VerdictQueued, "no run has both %s and %s, which %s and %s %s",
				earlier.lock.fullName(), use.lock.fullName(), quoteOwner(earlier.owner), quoteOwner(use.owner),
				verb), true
		}
		uses = append(uses, use)
	}
	return api.JobVerdict{}, false
}

// exclusiveUse ignores shared locks and semaphores, whose last hold can belong to any of their users.
func (l *lockCase) exclusiveUse() (use lockUse, found bool) {
	if holders := l.view.GetHolders(); len(holders) > 0 {
		h := holders[0]
		use = lockUse{lock: l, owner: h.Owner, lease: h.Lease, grantedAtMs: h.AtUnixMs}
		return use, h.Mode == leasepb.Mode_MODE_EXCLUSIVE
	}
	if l.lastRun == nil || l.query.Mode != leasepb.Mode_MODE_EXCLUSIVE {
		return lockUse{}, false
	}
	use = lockUse{lock: l, owner: l.lastRun.Owner, ended: l.lastRun}
	// A release that overtakes the Finish of its transaction also grants the lock, so that hold has no length.
	if l.lastRun.EndedAt.After(l.lastRun.AcquiredAt.Time) {
		use.grantedAtMs = l.lastRun.AcquiredAt.UnixMilli()
	}
	return use, true
}

// mayBeSameRun allows for one run that has released only some of its locks, because groups do that one by one.
func (use lockUse) mayBeSameRun(other lockUse) bool {
	if use.ended == nil && other.ended == nil {
		return bytes.Equal(use.lease, other.lease)
	}
	return use.owner == other.owner && !grantedApart(use, other) && !endedBefore(use.ended, other.ended) &&
		!endedBefore(other.ended, use.ended)
}

// grantedApart reports whether two locks of one namespace were granted at different times. One entry grants all that
// a multi-lock has in a namespace, unless its lease has held one of them before. The libraries' jobs have new leases.
func grantedApart(a, b lockUse) bool {
	areKnown := a.grantedAtMs > 0 && b.grantedAtMs > 0
	return areKnown && a.lock.name.Namespace == b.lock.name.Namespace && a.grantedAtMs != b.grantedAtMs
}

// endedBefore reports whether one hold was certainly over when another began. It tells two jobs of one program apart.
func endedBefore(first, second *api.Hold) bool {
	return first != nil && second != nil && second.AcquiredAt.Sub(first.EndedAt.Time) > maxClockDifference
}
