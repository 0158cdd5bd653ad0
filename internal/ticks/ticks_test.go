package ticks

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

func TestEvery(t *testing.T) {
	for name, c := range map[string]struct {
		interval, period, firstWork time.Duration
		want                        []time.Duration // in milliseconds; the ticks are at 30, 130 and so on
	}{
		"every tick":           {100 * ms, 100 * ms, 0, []time.Duration{130, 230, 330, 430}},
		"errors do not add up": {100 * ms, 250 * ms, 0, []time.Duration{330, 530, 830, 1030, 1330}},
		"work delays nothing":  {100 * ms, 250 * ms, 190 * ms, []time.Duration{330, 530, 830}},
		"a pause":              {100 * ms, 250 * ms, 2000 * ms, []time.Duration{330, 2530, 2830}},
		"rare ticks":           {time.Second, 250 * ms, 0, []time.Duration{280, 530, 780}},
		"no ticks":             {0, 250 * ms, 0, []time.Duration{250, 500, 750}},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, done := time.Now(), make(chan struct{})
			var got []time.Duration
			for dueAt := range (Grid{Origin: began.Add(30 * ms), Interval: c.interval}).Every(done, c.period) {
				if late := time.Since(dueAt); late != 0 {
					t.Errorf("%s: a run is %v late", name, late)
				}
				got = append(got, time.Since(began)/ms)
				switch len(got) {
				case 1:
					time.Sleep(c.firstWork)
				case len(c.want):
					close(done)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("%s: runs at %d ms, want %d", name, got, c.want)
			}
		})
	}
}

func TestLoopsWithOnePeriodRunTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		grid := Grid{Origin: time.Now(), Interval: 100 * ms}
		for range 10 {
			time.Sleep(170 * ms)
			for dueAt := range grid.Every(nil, time.Second) {
				if age := dueAt.Sub(grid.Origin); age%time.Second != 0 {
					t.Errorf("a loop runs %v after the origin", age)
				}
				break
			}
		}
	})
}

func TestRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		grid := Grid{Origin: time.Now().Add(-time.Hour + 70*ms), Interval: 100 * ms}
		for pause, want := range map[time.Duration]time.Duration{time.Second: 970 * ms, 250 * ms: 270 * ms, ms: ms} {
			if got := grid.Round(pause); got != want {
				t.Errorf("%v becomes %v, want %v", pause, got, want)
			}
		}
		if got := (Grid{}).Round(time.Second); got != time.Second {
			t.Errorf("without ticks, a second becomes %v", got)
		}
	})
}
