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
// Each run is at most half a tick earlier or later than with a time.Ticker. These errors do not add up, so callers may
// count runs to measure time. Runs that were missed are not repeated: after a slow one or a pause of the process, the
// next is due half a period later at the earliest.
func (g Grid) Every(done <-chan struct{}, period time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		timer := time.NewTimer(period)
		defer timer.Stop()
		for next := time.Now().Add(period); ; {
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
			next = next.Add(period)
			if earliest := time.Now().Add(period / 2); next.Before(earliest) {
				next = earliest
			}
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
