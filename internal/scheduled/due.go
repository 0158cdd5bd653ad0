package scheduled

import "time"

// Hosts in different time zones start a job hours apart, long after the hold. But they start it at the same local date
// and minute, so a run sends that time, and the cluster refuses it if that run has been made (R49).

const (
	// DueKey is the key of the metadata that names the start for which a run is due.
	DueKey = "lockd_due"
	// MinDueHold is the shortest hold with which a run gets a due time. A job with a shorter one may be so frequent
	// that the same local time in another zone is usually a later start.
	MinDueHold = 2 * time.Hour
)

// DueTime names a run by the date and minute of its start, in the zone of start. All clients use this format.
func DueTime(start time.Time) string { return start.Format("2006-01-02 15:04") }
