package sharding

import (
	"fmt"
	"sync"
	"time"

	"lockd/lease"
)

// A restore or a group reset must continue above tokens of which it has no record (R16). These include the tokens of
// other restores, of any backup, so nothing in the restored data can bound them. All that such clusters share is the
// time of day. They therefore start their counters at clockCounter(now), which grows much faster than any group
// counts. No counter ever overtakes it, so its current value is above every token that has been granted anywhere.
//
// That only holds if nothing starts above the clock. A safety margin on top of the restored counter would not be
// safe: it puts the cluster ahead, and the next restore, which does not know of it, falls behind. A margin is used
// only where the clock is known to be useless.

const (
	// counterRate is by how much clockCounter grows in a second.
	counterRate = 1 << 23
	// counterLead is clockCounter at counterEpoch. Formats 4 and 5 use the same clock without the lead, but get ahead
	// of it by lease.CounterJump with each restore or reset. The lead covers a chain of 128.
	counterLead = 128 * lease.CounterJump
	// maxFirstCounter leaves a cluster 2^48 tokens below 2^53, where JSON numbers stop being exact. The clock reaches
	// it in 2058.
	maxFirstCounter = 1<<53 - 1<<48
	// maxClockSkew is by how much the clock of the node that took a backup may be ahead without causing suspicion.
	maxClockSkew = time.Minute
)

var counterEpoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// clockCounter returns the counter with which a restore, a reset or a new cluster starts at a time of day. It
// fails for a time that cannot be right.
func clockCounter(now time.Time) (uint64, error) {
	since := now.Sub(counterEpoch)
	if since >= 0 {
		seconds, fraction := uint64(since/time.Second), uint64(since%time.Second)
		counter := counterLead + seconds*counterRate + fraction*counterRate/uint64(time.Second)
		if counter <= maxFirstCounter {
			return counter, nil
		}
	}
	return 0, fmt.Errorf("the clock shows %s, but tokens need a date from 2026 to 2058", formatClock(now))
}

// clockPasses returns a time from which on clockCounter is greater than counter.
func clockPasses(counter uint64) time.Time {
	seconds := (max(counter, counterLead)-counterLead)/counterRate + 1
	return counterEpoch.Add(time.Duration(seconds) * time.Second)
}

func formatClock(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// counterSource is what a restore knows about earlier tokens, apart from the restored data.
type counterSource struct {
	now       time.Time
	lastToken *uint64 // see RestoreOptions
}

// restoredCounter returns the first counter of a restored cluster. known is the greatest counter in the restored
// data, and takenAt is the time of the backup, if there is one.
func (s counterSource) restoredCounter(known uint64, takenAt time.Time) (uint64, error) {
	counter, err := clockCounter(s.now)
	if s.lastToken != nil { // the operator vouches for the tokens, so a clock that cannot be right is left out
		last := max(known, *s.lastToken)
		if last > maxFirstCounter-lease.CounterJump {
			return 0, fmt.Errorf("tokens after %d would come too close to 2^53, where JSON numbers stop being exact; "+
				"check --last-token", last)
		}
		return max(counter, last+lease.CounterJump), nil
	}
	switch {
	case err != nil:
	case s.now.Add(maxClockSkew).Before(takenAt):
		err = fmt.Errorf("the clock shows %s, but the backup was taken at %s", formatClock(s.now), formatClock(takenAt))
	case known >= counter:
		err = fmt.Errorf("the clock shows %s, but the data has tokens up to %d, which are ahead of that time",
			formatClock(s.now), known)
	default:
		return counter, nil
	}
	return 0, fmt.Errorf("%w: new tokens could be smaller than earlier ones. Correct the clock of this machine, "+
		"or give --last-token with the greatest token that any client has seen", err)
}

// aheadUntil returns until when a cluster that starts at counter may be ahead of the clock, or the zero time if it
// never is.
func (s counterSource) aheadUntil(counter uint64) time.Time {
	if clock, err := clockCounter(s.now); err == nil && counter <= clock {
		return time.Time{}
	}
	return clockPasses(min(counter, maxFirstCounter) + lease.CounterJump)
}

// resetCounter returns the first counter of a group that replaces a lost one. known is the greatest counter that
// this node knows of in any group.
func resetCounter(now time.Time, known uint64) (uint64, error) {
	counter, err := clockCounter(now)
	if err != nil || known < counter {
		return counter, err
	}
	// The cluster is ahead of this clock. Its groups started from one counter, or from one that the topology records,
	// and none has counted as far as CounterJump since.
	return known + lease.CounterJump, nil
}

// foundingCounter returns the FirstCounter of the system group. A cluster starts from the clock, because it may
// replace one that was lost without a backup, and whose tokens are still in its users' databases.
//
// The clock is read only when this node creates the cluster, so a wrong one never stops a restart or a join.
func foundingCounter(cfg *Config) func() (uint64, bool) {
	var refusal sync.Once
	return func() (uint64, bool) {
		now := time.Now()
		counter, err := clockCounter(now)
		if err != nil {
			refusal.Do(func() {
				cfg.Fatal(fmt.Errorf("cannot create a cluster, whose fencing tokens start from the time of "+
					"day: %w; correct the clock, and start the node again", err))
			})
			return 0, false
		}
		cfg.Logger.Info().Str("clock", formatClock(now)).Uint64("above", counter).
			Msg("the fencing tokens of the new cluster start from the time of day")
		return counter, true
	}
}

func greatestCounter(groups []*lease.State) (greatest uint64) {
	for _, g := range groups {
		greatest = max(greatest, g.Counter())
	}
	return greatest
}
