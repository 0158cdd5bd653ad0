package lease

import (
	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
)

// A failed run keeps its lock closed for the rest of its hold, so that late hosts skip the job. A person who has
// removed the cause wants to repeat it now. One entry checks the failure, ends that run's lock-delay and grants the
// lock, so nobody can come between these steps, and a second repeat finds the first (R50).

// isAgain reports whether an acquire repeats a failed run.
func (s *State) isAgain(cmd *leasepb.Acquire) bool { return cmd.Again && !s.followsOldRule(oldNoAgain) }

// refuseMalformedAgain returns a refusal if a repeat could wait or needs more than its one lock, else nil.
func (s *State) refuseMalformedAgain(cmd *leasepb.Acquire) *leasepb.Result {
	if s.isAgain(cmd) && (!isTryForOneExclusiveLock(cmd) || cmd.OneShot == nil || cmd.Supersede) {
		return refuseWith(leasepb.Code_INVALID, "a repeat needs one exclusive lock and a new lease, and cannot wait")
	}
	return nil
}

// grantAgain decides a new request that repeats a failed run.
func (s *State) grantAgain(a *acquireContext) *leasepb.Result {
	name := a.onlyLock()
	lock := s.lockRecord(name)
	if lock != nil && lock.isReserved() && lock.holders.len() == 0 {
		return refuseReservedLock(lock) // the transaction may still abort (S6)
	}
	if obstacle := obstacleToRepeat(lock, s.history.Find(historyName(name))); obstacle != "" {
		return refuseJob(name, leasepb.JobRefusal_JOB_REFUSAL_NOT_REPEATED, obstacle)
	}
	s.endLockDelays(name)
	return s.grantAcquire(a)
}

// obstacleToRepeat says why a job may not be repeated, or returns "". Both arguments may be nil.
func obstacleToRepeat(lock *lockRecord, past *lockhistory.Lock) string {
	if lock != nil && lock.holders.len() > 0 {
		return "it is running or paused"
	}
	if lock != nil && lock.queue.firstEntry() != nil {
		return "somebody is waiting for its lock"
	}
	if past == nil || past.LastRun() == nil {
		return "lockd knows no run of it"
	}
	run := past.LastRun()
	if run.HasSucceeded() {
		return "its last run has succeeded"
	}
	if run.End != lockhistory.Released {
		return "its last run has lost the lock without reporting its end, and may still be working"
	}
	if lock == nil || len(lock.lockDelays) == 0 {
		return ""
	}
	// A repeat may end only the failed run's own lock-delay. Another holder's delay may protect work that continues.
	// A delay has the index of the event that ended its holder or, if it is a minimum hold, that holder's token (R52).
	isLastHold := run == past.Holds[len(past.Holds)-1]
	index := lock.lockDelays[0].index
	isOwnDelay := isLastHold && len(lock.lockDelays) == 1 && (index == past.LastIndex || index == run.Token)
	if !isOwnDelay {
		return "its lock is closed after another holder than the failed run"
	}
	return ""
}
