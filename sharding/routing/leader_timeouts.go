package routing

import "time"

// referenceElection is the election timeout for which the timeouts of this module are written: the default.
const referenceElection = 500 * time.Millisecond

// ScaleTimeout returns a timeout for work that takes round trips between nodes. d is its value at the default
// election timeout. A longer election timeout means a slower network, so the result grows in proportion. It is never
// less than d.
//
// ResponseTimeout, and the limits that must expire before it, are not scaled: clients rely on them (R13).
func (c *Config) ScaleTimeout(d time.Duration) time.Duration {
	return max(d, time.Duration(float64(d)*float64(c.ElectionTimeout)/float64(referenceElection)))
}
