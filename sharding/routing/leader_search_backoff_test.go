package routing

import (
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
)

func TestR38SearchBacksOff(t *testing.T) {
	s := leaderSearch{requests: NewRequests(Config{Self: 4}), group: 1, deadline: time.Minute, patience: time.Minute}
	var now, lastSend time.Duration
	sends := 0
	for {
		target, again, err := s.nextTarget(now, consensus.ReplicaStatus{Leader: 2, Term: 3})
		if err != nil {
			break
		}
		if target.Node == 0 {
			now = again
			continue
		}
		if pause := now - lastSend; pause > max(RetryPause, lastSend/5) {
			t.Fatalf("a pause of %s after only %s", pause, lastSend)
		}
		sends++
		lastSend = now
		s.noteFailure(now, target, lease.ErrWrongGroup)
	}
	if sends > 300 || lastSend < time.Minute-RetryPause {
		t.Errorf("%d sends in a minute, the last at %s; want at most 300, until the deadline", sends, lastSend)
	}
}
