package client

import (
	"sync/atomic"
	"time"
)

const (
	// maxReadingAge is for how long a cachedClock continues from one reading.
	maxReadingAge = 10 * time.Millisecond
	// maxReadingError bounds the error of a cachedClock. It is a thousandth of the margin in reliableFor.
	maxReadingError = 100 * time.Microsecond
)

// cachedClock avoids most readings of a clock that counts sleep, but needs a system call. That call can take a tenth of
// the CPU time of a batched Lock. The cachedClock adds Go's monotonic time to a recent reading, unless the time of day
// has advanced differently since: the machine may then have slept.
type cachedClock struct {
	readExact func() time.Duration
	// readCheap returns the time for which the machine was awake, and the time of day.
	readCheap func() (awake, timeOfDay time.Duration)
	last      atomic.Pointer[clockReading]
}

type clockReading struct{ exact, awake, timeOfDay time.Duration }

func newCachedClock(readExact func() time.Duration) *cachedClock {
	start := time.Now()
	return &cachedClock{readExact: readExact, readCheap: func() (awake, timeOfDay time.Duration) {
		now := time.Now()
		return now.Sub(start), time.Duration(now.UnixNano())
	}}
}

func (c *cachedClock) read() time.Duration {
	last := c.last.Load()
	awake, timeOfDay := c.readCheap()
	if last != nil && last.isUsableAt(awake, timeOfDay) {
		return last.exact + awake - last.awake
	}
	exact := c.readExact()
	// If this goroutine was interrupted, the three values do not belong to one moment.
	if _, later := c.readCheap(); (later - timeOfDay).Abs() < maxReadingError {
		c.last.Store(&clockReading{exact: exact, awake: awake, timeOfDay: timeOfDay})
	}
	return exact
}

func (r *clockReading) isUsableAt(awake, timeOfDay time.Duration) bool {
	age := awake - r.awake
	return age < maxReadingAge && (timeOfDay-r.timeOfDay-age).Abs() < maxReadingError
}
