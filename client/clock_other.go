//go:build !linux

package client

import "time"

// newClock returns a clock that runs while the machine sleeps. On Windows, Go's monotonic clock is the interrupt time,
// which includes sleep and hibernation. It then keeps pace with the time of day, so no sleep is counted twice.
func newClock() func() time.Duration { return newTimeOfDayClock().read }
