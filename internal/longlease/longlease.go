// Package longlease recognizes and describes leases with a TTL of more than a day. It also formats durations for
// people, because time.Duration has no days. The commands, the Go client, the REST API and the web pages all use it.
//
// Package client imports this one, so it may use only the standard library and package api.
package longlease

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"lockd/api"
)

const day = 24 * time.Hour

// IsLong reports whether a lease is known to be long.
func IsLong(l *api.LeaseState) bool {
	ttl, err := time.ParseDuration(l.TTL)
	return err == nil && api.IsLongTTL(ttl)
}

// FormatTTL returns any TTL exactly, as a request must spell it: a long one has the unit d.
func FormatTTL(ttl time.Duration) string {
	if !api.IsLongTTL(ttl) {
		return ttl.String()
	}
	if ttl%day == 0 {
		return fmt.Sprintf("%dd", ttl/day)
	}
	return fmt.Sprintf("%dd%v", ttl/day, ttl%day)
}

// FormatSpan rounds a time for people to at most two units, as in 350ms, 4m12s, 2h or 13d4h. It counts hours for three
// days, so that the age of a daily job can be compared with a limit such as 26h. A negative time is the age of
// something that a faster clock has dated, and counts as zero.
func FormatSpan(d time.Duration) string {
	if millis := max(d, 0).Round(time.Millisecond); millis < time.Second {
		return millis.String()
	}
	seconds := d.Round(time.Second)
	if seconds < time.Minute {
		return seconds.String()
	}
	if seconds < time.Hour {
		return twoUnits(seconds/time.Minute, "m", seconds%time.Minute/time.Second, "s")
	}
	if minutes := d.Round(time.Minute); minutes < 3*day {
		return twoUnits(minutes/time.Hour, "h", minutes%time.Hour/time.Minute, "m")
	}
	hours := d.Round(time.Hour)
	return twoUnits(hours/day, "d", hours%day/time.Hour, "h")
}

func twoUnits(large time.Duration, largeUnit string, small time.Duration, smallUnit string) string {
	if small == 0 {
		return fmt.Sprintf("%d%s", large, largeUnit)
	}
	return fmt.Sprintf("%d%s%d%s", large, largeUnit, small, smallUnit)
}

// FormatEnd returns a text such as "2027-01-14 09:30:00 CET (in 14d)", in the time zone of now.
func FormatEnd(now time.Time, left time.Duration) string {
	return fmt.Sprintf("%s (in %s)", now.Add(left).Format(time.DateTime+" MST"), FormatSpan(left))
}

// Describe returns "a long lease until" its end, for the expires_in_ms of a view, in which 0 is unknown.
func Describe(now time.Time, expiresInMillis int64) string {
	if expiresInMillis <= 0 {
		return "a long lease whose end is unknown"
	}
	return "a long lease until " + FormatEnd(now, time.Duration(expiresInMillis)*time.Millisecond)
}

// LastToEnd returns the holder whose long lease ends last, or false if none is known to have one.
func LastToEnd(holders []api.Holder) (api.Holder, bool) {
	long := slices.DeleteFunc(slices.Clone(holders), func(h api.Holder) bool { return !h.HasLongLease() })
	if len(long) == 0 {
		return api.Holder{}, false
	}
	return slices.MaxFunc(long, func(a, b api.Holder) int {
		return cmp.Compare(a.ExpiresInMillis, b.ExpiresInMillis)
	}), true
}

// HeldBy names one of the holders, of which there must be some. It prefers one with a long lease, and gives its end.
// The end of an ordinary lease would mislead, because its holder keeps renewing it.
func HeldBy(now time.Time, holders []api.Holder) string {
	if h, found := LastToEnd(holders); found {
		return fmt.Sprintf("held by %q with %s", cmp.Or(h.Owner, h.LeaseID), Describe(now, h.ExpiresInMillis))
	}
	return fmt.Sprintf("held by %q", cmp.Or(holders[0].Owner, holders[0].LeaseID))
}
