package lease

import "lockd/lease/lockhistory"

// Up to format 12, the last run of a closed lock counted towards the history's budget, and could be evicted. A replica
// that replays such a log must forget the same runs as the replicas did then.

// addOldClosedHold records a hold that leaves its lock closed, under oldClosedLocksShareBudget.
func (s *State) addOldClosedHold(
	name lockhistory.Name, h *lockhistory.Hold, m lockhistory.Monitoring, index uint64, budget lockhistory.Budget,
) {
	if h.End != lockhistory.Released || s.followsOldRule(oldClosedLocksAreForgotten) {
		s.history.Add(name, h, m, index, budget)
		return
	}
	s.history.AddClosed(name, h, m, index, budget)
}
