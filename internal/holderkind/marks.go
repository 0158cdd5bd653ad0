package holderkind

import "time"

// MarkKey is the key of the metadata in which a client says how it keeps its lock.
const MarkKey = "lockd_holder"

// The values of MarkKey. Others count as none. The two for an unattended lease also give the range of its TTL, which a
// lock in another group cannot see.
const (
	process       = "process"        // a process renews the lease
	unattended    = "unattended"     // no process does, and the TTL began below a day
	unattendedDay = "unattended-day" // no process does, and the TTL began as a day
)

// Marks is what a holder's metadata says about its kind. The zero value says nothing.
type Marks struct {
	hasOverdueAfter bool
	mark            string
}

// IsMark reports whether a key of the metadata can change the kind of a holder.
func IsMark(key string) bool { return key == MarkKey || isOverdueAfter(key) }

func isOverdueAfter(key string) bool { return key == "overdue_after" || key == "overdue-after" }

// Add takes one pair of the metadata into account.
func (m *Marks) Add(key, value string) {
	if key == MarkKey {
		m.mark = value
	} else if isOverdueAfter(key) {
		m.hasOverdueAfter = true
	}
}

// HasOverdueAfter reports whether the holder says that it is a run of a job.
func (m Marks) HasOverdueAfter() bool { return m.hasOverdueAfter }

func (m Marks) isUnattended() bool { return m.mark == unattended || m.mark == unattendedDay }

// WithoutHolderMark returns the marks as if the metadata lacked MarkKey.
func (m Marks) WithoutHolderMark() Marks { return Marks{hasOverdueAfter: m.hasOverdueAfter} }

// MarkUnattended returns the value of MarkKey for a lease that no process renews, or "" if its TTL says enough.
func MarkUnattended(ttl time.Duration) string {
	if ttl == day {
		return unattendedDay
	}
	if ttl < day {
		return unattended
	}
	return ""
}

// MarkProcess returns the value of MarkKey for a lease that a process renews, or "" if its TTL says enough.
func MarkProcess(ttl time.Duration) string {
	if ttl > MaxFollowedTTL {
		return process
	}
	return ""
}
