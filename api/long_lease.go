package api

import "time"

// A long lease has a TTL above MaxOrdinaryTTL. It keeps others out for its whole TTL, but one response permits work for
// LongLeaseValidity at most. So whatever has to wait until a holder has stopped, such as a restore or a forced release,
// waits for that time instead of for weeks (R26).
const (
	MaxOrdinaryTTL    = 24 * time.Hour
	MaxLongTTL        = 90 * 24 * time.Hour
	LongLeaseValidity = time.Hour
)

// IsLongTTL reports whether a lease with this TTL is a long lease.
func IsLongTTL(ttl time.Duration) bool { return ttl > MaxOrdinaryTTL }

// MaxValidity returns for how long one grant or keepalive of a lease with this TTL can permit work.
func MaxValidity(ttl time.Duration) time.Duration {
	if IsLongTTL(ttl) {
		return LongLeaseValidity
	}
	return ttl
}

// HasLongLease reports whether the holder is known to have a long lease.
func (h Holder) HasLongLease() bool { return IsLongTTL(time.Duration(h.TTLMillis) * time.Millisecond) }
