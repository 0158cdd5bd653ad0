package consensus

import (
	"sync"
	"testing"
	"time"
)

// R-time: the first caller after a standstill detects it, and all later ones get the same
// time. A process that ran without a pause reports none.
func TestRTimeStandstillIsNoticedOnce(t *testing.T) {
	const tick, election = 100 * time.Millisecond, 500 * time.Millisecond
	now := time.Second
	p := NewStandstillDetector(now, election)
	for range 20 {
		now += tick
		p.NoteRunning(now)
	}
	if at := p.DetectStandstill(now + tick); at != 0 {
		t.Fatalf("a process that ran went on at %s", at)
	}
	now += 10 * time.Second
	wokeAt := now
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			if at := p.DetectStandstill(wokeAt); at != wokeAt {
				t.Errorf("a group that woke at %s is told %s", wokeAt, at)
			}
		})
	}
	all.Wait()
	for range 20 {
		p.NoteRunning(now)
		now += tick
		if at := p.DetectStandstill(now); at != wokeAt {
			t.Fatalf("at %s the process is said to have gone on at %s, not %s", now, at, wokeAt)
		}
	}
}
