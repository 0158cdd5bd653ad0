package lifetime

import (
	"context"
	"slices"
	"sync"
	"time"
)

var epoch = time.Now()

// now reads the only clock of a history, the monotonic clock of the test process. Clients in other
// processes are queried from here, and report no times of their own.
func now() time.Duration { return time.Since(epoch) }

// sleep waits for a time, and returns false if ctx was cancelled first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

const (
	stallLength   = 500 * time.Millisecond
	stallRecovery = time.Second
	// Bystanders must survive a stall that is shorter than this.
	excusedStall = 2 * time.Second
)

// A stallDetector notices when the test process was not scheduled for a while.
//
// Consul's client and lockd run report a loss by closing a channel or by sending a signal, some
// seconds before others can get the lock. After a stall, a check could overtake that report. lockd
// promises nothing to a machine that stands still, so checks do not count until it has caught up.
type stallDetector struct {
	mu        sync.Mutex
	lastTick  time.Duration
	trustFrom time.Duration
	stalls    []outage // those longer than stallLength
}

func (d *stallDetector) run(ctx context.Context) {
	for sleep(ctx, stallLength/10) {
		d.mu.Lock()
		d.tick()
		d.mu.Unlock()
	}
}

// tick needs d.mu.
func (d *stallDetector) tick() {
	tick := now()
	if tick-d.lastTick > stallLength {
		d.trustFrom = tick + stallRecovery
	}
	if d.lastTick != 0 && tick-d.lastTick > stallLength {
		d.stalls = append(d.stalls, outage{testStalled, d.lastTick, tick})
	}
	d.lastTick = tick
}

// outages returns the long stalls, including one that has only just ended.
func (d *stallDetector) outages() []outage {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.tick()
	return slices.DeleteFunc(slices.Clone(d.stalls), func(o outage) bool { return o.until-o.from < excusedStall })
}

// longestSince returns the length of the longest stall that has ended after a time, and at least stallLength.
func (d *stallDetector) longestSince(since time.Duration) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	longest := stallLength
	for _, o := range d.stalls {
		if o.until > since {
			longest = max(longest, o.until-o.from)
		}
	}
	return longest
}

// trusts reports whether a check that began at a time counts.
func (d *stallDetector) trusts(at time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return at >= d.trustFrom && at-d.lastTick <= stallLength
}
