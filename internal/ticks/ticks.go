// Package ticks lets the periodic work of a node share the wake-ups of raft's ticks. Waking an idle process costs far
// more CPU time than such work does.
package ticks

import (
	"iter"
	"time"
)

// Grid is the set of moments at which a node ticks: Origin, plus or minus any multiple of Interval. The zero value has
// no ticks, and moves no timer.
type Grid struct {
	Origin   time.Time
	Interval time.Duration
}

// Round returns the pause that is nearest to the given one, and ends at a tick.
func (g Grid) Round(pause time.Duration) time.Duration {
	now := time.Now()
	return g.nearestTick(now.Add(pause), pause).Sub(now)
}

// Every yields once in each period, until done is closed. It yields the time at which that was due.
//
// Periods count from Origin, so all loops with one period run together: the pings to all peers leave at one tick, and
// their responses need one wake-up. The first run comes after half a period at the earliest. Each run moves by at most
// half a tick, and these errors do not add up, so callers may count runs to measure time. Like a time.Ticker, Every
// drops the runs that a slow caller or a paused process has missed.
func (g Grid) Every(done <-chan struct{}, period time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		timer := time.NewTimer(period)
		defer timer.Stop()
		next := time.Now().Add(period)
		if g.Interval > 0 {
			next = g.Origin.Add(next.Sub(g.Origin).Round(period))
		}
		for {
			dueAt := g.nearestTick(next, period)
			timer.Reset(time.Until(dueAt))
			select {
			case <-done:
				return
			case <-timer.C:
			}
			if !yield(dueAt) {
				return
			}
			missed := max(0, time.Since(next)/period)
			next = next.Add((missed + 1) * period)
		}
	}
}

// nearestTick moves the end of a period to a tick, unless ticks are too rare to keep that period.
func (g Grid) nearestTick(end time.Time, period time.Duration) time.Time {
	if g.Interval == 0 || period != g.Interval && period < 2*g.Interval {
		return end
	}
	return g.Origin.Add(end.Sub(g.Origin).Round(g.Interval))
}
