package transport

import "time"

// maxClockRoundTrip bounds the error of a clockReading. A pong that has waited in a queue, or for a paused process,
// would make the peer's clock seem slow.
const maxClockRoundTrip = 5 * time.Second

// clockReading is a peer's time of day at one moment of this process's monotonic clock. Unlike a difference between the
// two times of day, it stays true when this machine's clock is set.
type clockReading struct {
	timeOfDay time.Time
	takenAt   time.Time
}

// newClockReading returns the reading of a pong that has just arrived, or nil if the pong does not tell the time.
func newClockReading(timeOfDay time.Time, roundTrip time.Duration) *clockReading {
	if timeOfDay.IsZero() || roundTrip > maxClockRoundTrip {
		return nil
	}
	return &clockReading{timeOfDay: timeOfDay.Add(roundTrip / 2), takenAt: time.Now()}
}

// ClockOffsets returns how far the time of day of each peer is ahead of this node's. It lacks the peers without a link,
// and those that do not report their time.
func (t *Transport) ClockOffsets() map[uint64]time.Duration {
	t.mu.RLock()
	defer t.mu.RUnlock()
	now, offsets := time.Now(), make(map[uint64]time.Duration, len(t.peers))
	for node, p := range t.peers {
		link := p.activeLink.Load()
		if link == nil {
			continue
		}
		if r := link.clock.Load(); r != nil {
			offsets[node] = r.timeOfDay.Add(now.Sub(r.takenAt)).Sub(now)
		}
	}
	return offsets
}
