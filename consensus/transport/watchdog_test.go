package transport

import (
	"testing"
	"time"
)

func TestStarvedNodeWaitsLongerForASilentPeer(t *testing.T) {
	const limit, late = 4, 2 * lateTick
	for name, tt := range map[string]struct {
		delays []time.Duration // of the ticks, in turn
		want   int
	}{
		"prompt":       {[]time.Duration{0}, limit},
		"rarely late":  {[]time.Duration{late, 0, 0, 0}, limit},
		"short of CPU": {[]time.Duration{late, 0}, starvedPatience * limit},
	} {
		var w watchdog
		ticks := 0
		step := func() (dead bool) {
			w.noteDelay(tt.delays[ticks%len(tt.delays)])
			ticks++
			return w.tick(limit)
		}
		const heard = 20
		for range heard {
			w.noteActivity()
			step()
		}
		for !step() {
		}
		if got := ticks - heard; got != tt.want {
			t.Errorf("%s: the link ends after %d silent ticks, want %d", name, got, tt.want)
		}
	}
}
