package lease

import "lockd/lease/lockhistory"

// maxSummaryOwners bounds LockSummary.Owners.
const maxSummaryOwners = 10

// LockSummary describes a lock for metrics. It shares no mutable memory with the State.
type LockSummary struct {
	Holders, Waiters int
	Owners           []string // of the oldest holders
	// PermitsUsed includes the permits that lock-delays keep. Both are 0 unless the lock is a semaphore.
	PermitsUsed, PermitsLimit int
	// FirstGrantedAtUnixMs and FirstQueuedAtUnixMs are 0 if there is no holder, or no waiter. Holders that this group
	// knows to have a long lease do not count: an alert would take them for a job that hangs.
	FirstGrantedAtUnixMs, FirstQueuedAtUnixMs int64
	// Runs is nil under oldNoHistory.
	Runs *lockhistory.Runs
}

// SummarizeLock returns the summary of a lock, at a cost that hardly grows with its holders and waiters.
func (s *State) SummarizeLock(namespace, name string) LockSummary {
	key := lockName{namespace: namespace, lock: name}
	lock, runs := s.lockRecord(key), s.summarizeRuns(key)
	if lock == nil {
		return LockSummary{Runs: runs}
	}
	summary := LockSummary{
		Holders: lock.holders.len(), Waiters: lock.queue.len(), Runs: runs,
		Owners: make([]string, 0, min(lock.holders.len(), maxSummaryOwners)),
	}
	if lock.permitLimit > 0 {
		summary.PermitsUsed, summary.PermitsLimit = int(lock.usedPermits), int(lock.permitLimit)
	}
	for entry := range lock.holders.allEntries {
		if len(summary.Owners) == maxSummaryOwners {
			break
		}
		summary.Owners = append(summary.Owners, entry.owner)
	}
	for entry := range lock.holders.allEntries {
		if !s.leaseRecord(entry.lease).isLong() {
			summary.FirstGrantedAtUnixMs = entry.grantedAtMillis
			break
		}
	}
	if entry := lock.queue.firstEntry(); entry != nil {
		summary.FirstQueuedAtUnixMs = s.mustQueuedRequest(entry.arrivalNumber).queuedAtMillis
	}
	return summary
}
