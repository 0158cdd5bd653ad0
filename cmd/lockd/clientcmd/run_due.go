package clientcmd

import (
	"time"

	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/scheduled"
	"lockd/lease/lockhistory"
)

// minDuePeriod is the period from which a job gets a due time even with a short hold.
const minDuePeriod = 24 * time.Hour

// addDueTime names a job's run by its local start, unless the user has named it (R49). Such a run never waits, because
// both --hold and --every exclude that.
func (o *runOptions) addDueTime(names []string, start time.Time) error {
	_, isSet := o.metadata[lockhistory.DueKey]
	isRare := o.hold >= scheduled.MinDueHold || o.every >= minDuePeriod
	if isSet || !isRare || !o.isOneExclusiveLock(names) {
		return nil
	}
	return o.metadata.Set(lockhistory.DueKey + "=" + scheduled.DueTime(start))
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
