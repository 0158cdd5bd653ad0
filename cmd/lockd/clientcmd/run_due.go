package clientcmd

import (
	"time"

	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/lease/lockhistory"
)

// Hosts in different time zones start a daily job hours apart, long after the hold. But they start it at the same local
// date and minute, so a run sends that time, and the cluster refuses it if that run has been made (R49).

// minDuePeriod is the shortest period of a job that gets a due time. For a more frequent job, the same local time in
// another zone can be its next start.
const minDuePeriod = 24 * time.Hour

// addDueTime names a run of --every by its local start, unless the user has named it.
func (o *runOptions) addDueTime(names []string, start time.Time) error {
	_, isSet := o.metadata[lockhistory.DueKey]
	if isSet || o.every < minDuePeriod || !o.isOneExclusiveLock(names) {
		return nil
	}
	return o.metadata.Set(lockhistory.DueKey + "=" + start.Format("2006-01-02 15:04"))
}

// checkDue refuses a due time that the cluster would ignore, because the job would then silently run again.
func (o *lockOptions) checkDue(names []string) error {
	due, isSet := o.metadata[lockhistory.DueKey]
	if !isSet {
		return nil
	}
	if due == "" || len(due) > lockhistory.MaxDueBytes {
		return cli.Usagef("--meta lockd_due needs a value of 1 to %d bytes, such as a date", lockhistory.MaxDueBytes)
	}
	if !o.noWait || !o.isOneExclusiveLock(names) {
		return cli.Usagef("--meta lockd_due needs one exclusive lock without a wait, as with --every or --no-wait")
	}
	return nil
}

func (o *lockOptions) isOneExclusiveLock(names []string) bool {
	return len(names) == 1 && !o.anyOne && o.mode() == client.ModeExclusive
}
