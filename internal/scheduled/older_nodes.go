package scheduled

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"lockd/api"
	"lockd/internal/longlease"
)

// Nodes before v0.8.0 send no verdict with a refusal, so the client judges it by the rules in this file. New rules
// belong in package jobverdict alone.

// ReadTimeout bounds the time by which the reads that explain a refusal delay it. It outlasts an election.
const ReadTimeout = 10 * time.Second

// Verdict says what is known of the run that keeps a job from its lock.
type Verdict int

// The verdicts, from the most harmless to the most serious.
const (
	Busy    Verdict = iota // the lock is held, reserved or closed, and nothing suggests a failure
	Done                   // the last run has released the lock, with the status 0 or with none
	Queued                 // no run has the lock, but a waiter for several locks came first, and refuses every host alike
	Unknown                // the lock is closed, and its history cannot be read
	Failed                 // a run that went wrong keeps the lock closed
	Silent                 // the exclusive holder has not renewed its lease for longer than its TTL
	NoRun                  // a long lease or lockd jobs retire holds the lock, and neither runs the job
)

// IsFailure reports whether the job is known to be undone, or in doubt because its holder is silent.
func (v Verdict) IsFailure() bool { return v == Failed || v == Silent || v == NoRun }

// IsHarmless reports whether another run stands for the refused one. Queued and Unknown are neither this nor a failure.
func (v Verdict) IsHarmless() bool { return v == Busy || v == Done }

// Lock is what a refusal or a read shows of a lock.
type Lock struct {
	Name            api.LockName
	Holders         []api.Holder
	Reserved        bool
	ClosedForMillis int64
	WantsPermit     bool // the job uses the lock as a semaphore
}

// HistoryReader returns the holds of a lock, newest first. It returns none if the cluster keeps no history.
type HistoryReader func(context.Context, api.LockName) ([]api.Hold, error)

// Finding is a verdict with its evidence.
type Finding struct {
	Verdict Verdict

	name      api.LockName
	holder    api.Holder // for Silent and NoRun
	closedFor time.Duration
	opensAt   time.Time
	last      api.Hold // for Done and Failed
	readErr   error    // for Unknown
}

// Judge finds out why a job did not get a lock. It reads the history only if the lock is closed and has no holder.
func Judge(ctx context.Context, l Lock, readHistory HistoryReader) Finding {
	if h, found := l.holderThatIsNoRun(); found {
		return Finding{Verdict: NoRun, name: l.Name, holder: h}
	}
	for _, h := range l.Holders {
		if h.Mode == api.Exclusive && h.IsSilent() {
			return Finding{Verdict: Silent, name: l.Name, holder: h}
		}
	}
	if len(l.Holders) == 0 && !l.Reserved && l.ClosedForMillis <= 0 {
		return Finding{Verdict: Queued, name: l.Name}
	}
	if len(l.Holders) > 0 || l.ClosedForMillis <= 0 {
		return Finding{Verdict: Busy, name: l.Name}
	}
	f := Finding{name: l.Name, closedFor: millis(l.ClosedForMillis)}
	f.opensAt = time.Now().Add(f.closedFor)
	ctx, cancel := context.WithTimeout(ctx, ReadTimeout)
	defer cancel()
	switch holds, err := readHistory(ctx, l.Name); {
	case err != nil:
		f.Verdict, f.readErr = Unknown, err
	case len(holds) == 0:
		f.Verdict = Busy
	case wentWrong(&holds[0]):
		f.Verdict, f.last = Failed, holds[0]
	default:
		f.Verdict, f.last = Done, holds[0]
	}
	return f
}

// holderThatIsNoRun returns a holder that keeps the job out on every host, without doing its work.
func (l Lock) holderThatIsNoRun() (api.Holder, bool) {
	if i := slices.IndexFunc(l.Holders, IsRetirement); i >= 0 {
		return l.Holders[i], true
	}
	// A long lease on one device of a pool leaves the others to the job's runs.
	mayBeRun := func(h api.Holder) bool { return h.Mode == api.Permit && !h.HasLongLease() }
	if l.WantsPermit && slices.ContainsFunc(l.Holders, mayBeRun) {
		return api.Holder{}, false
	}
	return longlease.LastToEnd(l.Holders)
}

// wentWrong reports whether a hold is known to have failed. A release without a status has not.
func wentWrong(h *api.Hold) bool {
	return h.End != api.HoldReleased || h.ExitStatus != nil && !h.Succeeded()
}

// Describe explains the finding, with durations in the caller's format. It contains users' text.
func (f Finding) Describe(format func(time.Duration) string) string {
	name := f.name.Namespace + "/" + f.name.Lock
	opening := fmt.Sprintf("%s opens at %s, in %s", name, localTime(f.opensAt), format(f.closedFor))
	switch h := &f.holder; f.Verdict {
	case Silent:
		return fmt.Sprintf("%s is held by %q, which has been silent for %s, with a TTL of %s: "+
			"it is dead or cut off, and may still be working",
			name, cmp.Or(h.Owner, h.LeaseID), format(millis(*h.HeardMillis)), format(millis(h.TTLMillis)))
	case NoRun:
		return f.DescribeHolder() + ", which does not run the job"
	case Queued:
		return "no run has " + name + ", but others are waiting for it"
	case Unknown:
		return fmt.Sprintf("%s; cannot read how its last run ended: %v", opening, f.readErr)
	case Done, Failed:
		verb := "ran at"
		if f.last.End == api.HoldForced { // it may have been a freeze, which the history does not tell from a run
			verb = "held the lock from"
		}
		return fmt.Sprintf("%q %s %s for %s (%s); %s", f.last.Owner, verb,
			localTime(f.last.AcquiredAt.Time), format(f.last.Duration()), f.last.DescribeEnd(), opening)
	default:
		return name + " is not free"
	}
}

// DescribeHolder explains the verdict NoRun to a caller that may not be a scheduled job. It contains users' text.
func (f Finding) DescribeHolder() string {
	return fmt.Sprintf("%s/%s is %s", f.name.Namespace, f.name.Lock, longlease.HeldBy(time.Now(), []api.Holder{f.holder}))
}

func millis(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

func localTime(t time.Time) string { return t.Local().Format(time.DateTime) }
