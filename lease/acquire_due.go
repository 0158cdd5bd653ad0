package lease

import (
	"fmt"

	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
)

// A hold keeps out only the hosts that start a job at about the same moment. Hosts in different time zones start it
// hours apart, but at the same local date and time. So a run can name the time for which it is due, and is refused if
// that run has been made (R49). The name is only compared, so no clock of the cluster takes part.

// dueTime returns the value of a pair of metadata if it names the time for which a run is due, else "".
func (s *State) dueTime(key, value string) string {
	if key != lockhistory.DueKey || len(value) > lockhistory.MaxDueBytes || s.followsOldRule(oldNoDueTimes) {
		return ""
	}
	return value
}

// dueTimeOfHolder returns the time for which a holder's run was due, or "".
func (s *State) dueTimeOfHolder(entry *lockEntry) string {
	for _, pair := range entry.metadata {
		if due := s.dueTime(pair.key, pair.value); due != "" {
			return due
		}
	}
	return ""
}

// grantUnlessDone grants locks that are available, unless the acquire is for a run that has been made.
func (s *State) grantUnlessDone(a *acquireContext) *leasepb.Result {
	if !isTryForOneExclusiveLock(a.cmd) {
		return s.grantAcquire(a)
	}
	for _, pair := range a.cmd.Metadata {
		due := s.dueTime(pair.GetKey(), pair.GetValue())
		if due != "" && s.history.Find(historyName(a.onlyLock())).IsDoneFor(due) {
			detail := fmt.Sprintf("the run for %q, or a later one, has succeeded", due)
			return refuseJob(a.onlyLock(), leasepb.JobRefusal_JOB_REFUSAL_DONE, detail)
		}
	}
	return s.grantAcquire(a)
}

// isTryForOneExclusiveLock reports whether one entry decides an acquire, and its holder would be alone. Only then is
// the lock's history complete at the moment of the grant.
func isTryForOneExclusiveLock(cmd *leasepb.Acquire) bool {
	return len(cmd.Locks) == 1 && cmd.Locks[0].Mode == modeExclusive && cmd.WaitMs == 0 && !cmd.Any
}

// refuseJob refuses the run of a job for what its lock's history says. The lock itself may be free.
func refuseJob(name lockName, why leasepb.JobRefusal, detail string) *leasepb.Result {
	refusal := refuseHeld([]lockName{name})
	refusal.JobRefusal, refusal.Detail = why, detail
	return refusal
}
