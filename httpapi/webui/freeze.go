package webui

import (
	"regexp"
	"slices"
	"time"

	"lockd/api"
)

// The default owners of programs. A person's text can look like the second, as "ann on call" does.
var (
	processOwner = regexp.MustCompile(`, process \d+$`) // lockd run and lockd hold
	libraryOwner = regexp.MustCompile(` on [\w.-]+$`)   // the libraries and run-job
)

// maxFirstRenewal is the time within which a job replaces the TTL of its acquire.
const maxFirstRenewal = time.Minute

// isFreeze reports whether a holder keeps its lock for a person, without a process that renews it.
func isFreeze(h api.Holder) bool { return h.HasLongLease() || isDayFreeze(h) }

// isDayFreeze reports whether a holder is a freeze although its lease is an ordinary one, as after lockd acquire
// --ttl 1d. A job with a minimum hold of a day has the same TTL until its first renewal, so signs of a job count first.
func isDayFreeze(h api.Holder) bool {
	if h.TTLMillis != api.MaxOrdinaryTTL.Milliseconds() {
		return false
	}
	_, isMonitored := h.Metadata[api.MetadataOverdueAfter]
	isFresh := h.HeardMillis == nil || *h.HeardMillis < maxFirstRenewal.Milliseconds()
	isJob := isMonitored || processOwner.MatchString(h.Owner) || isFresh && libraryOwner.MatchString(h.Owner)
	return !isJob
}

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
	IsLong bool // or else the TTL is a day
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
