package overload

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

func TestShareFollowsTheCPUAndTheOtherWork(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		cost, ahead time.Duration // CPU time
		cpus        float64
		want        int
	}{
		"one processor":              {cost: ms / 2, cpus: 1, want: 10},
		"eight processors":           {cost: ms / 2, ahead: 40 * ms, cpus: 8, want: 80},
		"a tenth of a processor":     {cost: ms / 2, cpus: 0.1, want: 1},
		"cheap turns":                {cost: time.Microsecond, cpus: 1, want: 25},
		"turns with a large RSA key": {cost: 8 * ms, cpus: 1, want: 1},
		"a small node that is busy":  {cost: ms / 2, ahead: 51 * ms, cpus: 0.1, want: 20},
	} {
		var s Share
		elapsed := func(cpu time.Duration) time.Duration { return time.Duration(float64(cpu) / tt.cpus) }
		work := Span{Elapsed: max(tt.cost, elapsed(tt.cost)), CPU: time.Duration(float64(tt.cost) * max(tt.cpus, 1))}
		for range 1_000_000 {
			s.Note(Turn{Wait: Span{elapsed(tt.ahead), tt.ahead}, Work: work})
		}
		if got := s.Slots(); got != tt.want {
			t.Errorf("%s: %d slots, want %d", name, got, tt.want)
		}
	}
}

func TestStarvationIsReportedButOnePauseIsNot(t *testing.T) {
	for delays, want := range map[[2]time.Duration]bool{{time.Minute, 0}: false, {0, 2 * starvedDelay}: true} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			var log strings.Builder
			next := delays[0]
			warnOfStarvation(ctx, zerolog.New(&log), func() {
				time.Sleep(next)
				next = delays[1]
			})
			if got := strings.Contains(log.String(), "overload:"); got != want {
				t.Errorf("with the delays %v, the log has %q", delays, log.String())
			}
		})
	}
}
