package main

import (
	"testing"
	"time"

	"lockd/api"
)

func TestLeadersSettleOnceTheyStopMoving(t *testing.T) {
	var watch leaderWatch
	now := time.Now()
	for i, step := range []struct {
		after     time.Duration
		leaders   [2]string
		isSettled bool
	}{
		{0, [2]string{"a", ""}, false},
		{leaderSettleTime, [2]string{"a", ""}, false},
		{leaderSettleTime, [2]string{"a", "b"}, false},
		{leaderSettleTime - 1, [2]string{"a", "b"}, false},
		{1, [2]string{"a", "b"}, true},
		{time.Hour, [2]string{"b", "a"}, false},
	} {
		now = now.Add(step.after)
		groups := []api.Group{{Leader: step.leaders[0]}, {Leader: step.leaders[1]}}
		if got := watch.isSettled(groups, now); got != step.isSettled {
			t.Errorf("step %d: settled is %v", i, got)
		}
	}
}
