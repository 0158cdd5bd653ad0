package guard

import (
	"time"

	"lockd/api"
	"lockd/internal/clocks"
)

// ErrWrongClock replaces a 401 for which this node's clock is to blame. A client gives up at a 401, but tries another
// node after a 503. The request is still not served: what other nodes say of the time never lets a caller in.
var ErrWrongClock = &api.UnavailableError{
	RetryAfter: time.Second, Reason: "the clock of this node is wrong, so it cannot accept the token; use another node",
}

// isClockToBlame reports whether this node's clock is wrong, and a token that it would refuse is valid by the time of
// the majority.
func (g *Guard) isClockToBlame(isValidAt func(time.Time) bool) bool {
	if g.cfg.ClockOffset == nil {
		return false
	}
	offset, ok := g.cfg.ClockOffset()
	return ok && clocks.IsWrong(offset) && isValidAt(time.Now().Add(-offset))
}

// hasExpiredForMajority reports whether this node's clock is wrong, and an expiry has passed by the time of the
// majority. Expired tokens stay stored, so a node that boots in the past would otherwise accept them all again.
func (g *Guard) hasExpiredForMajority(expiresAt time.Time) bool {
	if expiresAt.IsZero() || g.cfg.IsClockWrong == nil || !g.cfg.IsClockWrong() {
		return false
	}
	offset, ok := g.cfg.ClockOffset()
	return ok && clocks.IsWrong(offset) && !time.Now().Add(-offset).Before(expiresAt)
}
