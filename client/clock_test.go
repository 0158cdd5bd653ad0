package client

import (
	"testing"
	"testing/synctest"
	"time"
)

// The time that a machine sleeps counts, also where only the time of day tells it.
func TestTimeOfDayClock(t *testing.T) {
	c := newTimeOfDayClock()
	for _, step := range []struct {
		what                   string
		awake, timeOfDay, want time.Duration
	}{
		{"nothing has happened", time.Second, time.Second, time.Second},
		{"it has slept for an hour", 2 * time.Second, time.Hour + 2*time.Second, time.Hour + 2*time.Second},
		{"the time of day was set back", 3 * time.Second, 0, time.Hour + 3*time.Second},
		{"it has slept for a minute", 4 * time.Second, time.Minute + time.Second, time.Hour + time.Minute + 4*time.Second},
	} {
		if got := c.advance(step.awake, step.timeOfDay); got != step.want {
			t.Errorf("%s: %v, want %v", step.what, got, step.want)
		}
	}
}

// S1: a cached reading must not hide that the machine has slept.
func TestCachedClock(t *testing.T) {
	const ms = time.Millisecond
	var now clockReading
	var readings int
	var interruption time.Duration
	c := &cachedClock{
		readCheap: func() (awake, timeOfDay time.Duration) { return now.awake, now.timeOfDay },
		readExact: func() time.Duration {
			readings++
			now = clockReading{now.exact + interruption, now.awake + interruption, now.timeOfDay + interruption}
			return now.exact
		},
	}
	for _, step := range []struct {
		what                                string
		awake, asleep, setBy, interruptedBy time.Duration
		wantReadings                        int
	}{
		{what: "the first call", awake: time.Second, wantReadings: 1},
		{what: "soon afterwards", awake: ms},
		{what: "after an hour of sleep", awake: ms, asleep: time.Hour, wantReadings: 1},
		{what: "soon after the sleep", awake: ms},
		{what: "the time of day was set back", awake: ms, setBy: -time.Hour, wantReadings: 1},
		{what: "the reading is old", awake: maxReadingAge, wantReadings: 1},
		{what: "an interrupted reading", awake: time.Second, interruptedBy: 5 * ms, wantReadings: 1},
		{what: "after the interrupted reading", awake: ms, wantReadings: 1},
	} {
		passed := step.awake + step.asleep
		now = clockReading{now.exact + passed, now.awake + step.awake, now.timeOfDay + passed + step.setBy}
		readings, interruption = 0, step.interruptedBy
		if got := c.read(); got != now.exact || readings != step.wantReadings {
			t.Errorf("%s: %v with %d readings, want %v with %d", step.what, got, readings, now.exact, step.wantReadings)
		}
	}
}

// Tests of programs that use the client can run in virtual time.
func TestClockFollowsVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		read := newClock()
		before := read()
		time.Sleep(time.Hour)
		if passed := read() - before; passed < 59*time.Minute {
			t.Errorf("%v have passed, want an hour", passed)
		}
	})
}
