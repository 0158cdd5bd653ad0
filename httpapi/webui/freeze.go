package webui

import (
	"slices"
	"time"

	"lockd/api"
)

// isFreeze reports whether a holder keeps its lock for a person, without a process that renews it. The REST API decides
// that, with package holderkind.
func isFreeze(h api.Holder) bool { return h.Freeze }

// firstFreeze returns nil if no holder is known to be a freeze.
func firstFreeze(holders []api.Holder) *api.Holder {
	if i := slices.IndexFunc(holders, isFreeze); i >= 0 {
		return &holders[i]
	}
	return nil
}

// leaseEnd is when a freeze expires, for the template "long lease".
type leaseEnd struct {
	Left   countdown // zero if it is not known
	At     moment
	IsLong bool // or else the TTL is at most a day
}

// endOfFreeze returns nil for any other holder, whose end moves with each keepalive.
func endOfFreeze(h api.Holder) *leaseEnd {
	if !isFreeze(h) {
		return nil
	}
	left := remainingTime(h.ExpiresInMillis)
	return &leaseEnd{Left: left, At: moment{time.Now().Add(left.Duration)}, IsLong: h.HasLongLease()}
}

// Date returns the end to the minute.
func (e *leaseEnd) Date() string { return e.At.UTC().Format("2006-01-02 15:04 UTC") }
