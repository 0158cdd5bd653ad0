package consensus

import (
	"testing"
	"time"
)

func TestR35BacklogDelaysATurnOnlyBriefly(t *testing.T) {
	const ms, forever = time.Millisecond, time.Hour
	for _, c := range []struct {
		name                                          string
		heartbeat, start, perYield, backlogEnds, want time.Duration
	}{
		{"no backlog", 50 * ms, 0, ms, 0, ms},
		{"the backlog ends", 50 * ms, 0, ms, 2 * ms, 2 * ms},
		{"the backlog stays", 50 * ms, 0, ms, forever, maxBacklogDelay},
		{"a later group ends at the same moment", 50 * ms, 2 * ms, ms, forever, maxBacklogDelay},
		{"a long heartbeat interval", time.Second, 0, ms, forever, maxBacklogDelay},
		{"a short heartbeat interval", 20 * ms, 0, ms, forever, 2 * ms},
		{"a starved node yields once", 50 * ms, 0, 100 * ms, forever, 100 * ms},
	} {
		now := c.start
		hasBacklog := func() bool { return now < c.backlogEnds }
		yieldToBacklog(c.heartbeat, func() time.Duration { return now }, hasBacklog, func() { now += c.perYield })
		if now != c.want {
			t.Errorf("%s: the turn begins at %v, want %v", c.name, now, c.want)
		}
	}
}
