package consensus

import (
	"sync"
	"sync/atomic"
	"time"
)

// StandstillDetector detects that the whole process stood still, because the process or
// its machine was paused. The node's ticker calls NoteRunning, and does not wait for any
// group: a group with long turns is busy, not paused. A StandstillDetector may be used
// from any goroutine.
type StandstillDetector struct {
	// toleratedPause is the longest pause that is not reported.
	toleratedPause time.Duration

	updateMutex   sync.Mutex   // held while a standstill is recorded
	lastRunningAt atomic.Int64 // when the process was last known to run
	resumedAt     atomic.Int64
}

// NewStandstillDetector returns a detector for a process that runs at the time now. It
// does not report pauses of up to half an election timeout.
func NewStandstillDetector(now, election time.Duration) *StandstillDetector {
	d := &StandstillDetector{toleratedPause: election / 2}
	d.lastRunningAt.Store(int64(now))
	return d
}

// NoteRunning records that the process runs. It is called once per heartbeat interval.
func (d *StandstillDetector) NoteRunning(now time.Duration) {
	d.DetectStandstill(now)
	d.lastRunningAt.Store(int64(now))
}

// DetectStandstill returns when the process last resumed after a standstill, 0 if it
// never stood still. Every caller can detect a standstill, not only the ticker, so that
// no timer fires before it is known.
func (d *StandstillDetector) DetectStandstill(now time.Duration) time.Duration {
	if d.hasStoodStill(now) {
		d.updateMutex.Lock()
		if d.hasStoodStill(now) { // otherwise another goroutine was first
			d.resumedAt.Store(int64(now))
			d.lastRunningAt.Store(int64(now)) // after resumedAt: a reader that sees this value also sees resumedAt
		}
		d.updateMutex.Unlock()
	}
	return time.Duration(d.resumedAt.Load())
}

func (d *StandstillDetector) hasStoodStill(now time.Duration) bool {
	return now-time.Duration(d.lastRunningAt.Load()) > d.toleratedPause
}
