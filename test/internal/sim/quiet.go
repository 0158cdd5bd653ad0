package sim

import (
	"maps"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
)

// This file checks that a cluster without clients becomes quiet (R38). It only counts, and knows nothing of who retries
// what.

const (
	quietWindow = 3 * time.Second
	// maxQuietEntries is how many entries a group may write in that time, besides those that expire keys and lanes.
	// Checkpoints and the balancing of leaders need a few.
	maxQuietEntries = 6
	// maxQuietRequests is how many requests a leader may receive in that time for each data group of the cluster.
	maxQuietRequests = 40
	// maxWindowsWithChanges is for how many windows a new change of the cluster excuses its work.
	maxWindowsWithChanges = 5

	queuedChanges = "changes queued" // in Sim.eventCounts
)

// groupActivity is a reading of the counters of a group.
type groupActivity struct {
	entries, requests, expiringRecords int
}

func (r *groupRecord) activity() groupActivity {
	st := r.fullState.Stats()
	return groupActivity{len(r.entries), r.requestCount, st.IdempotencyKeys + st.Lanes}
}

var _ consensus.ProposalScreener = (*checkedMachine)(nil)

// ScreenProposal passes a command to the data group's leader before it is appended.
func (m *checkedMachine) ScreenProposal(data []byte) (refusal any) {
	m.node.sim.reference.groupRecord(m.group).requestCount++
	if shard, ok := m.StateMachine.(*datagroup.Shard); ok {
		refusal = shard.ScreenProposal(data)
	}
	if _, isPostponed := refusal.(*routing.PostponedProposal); refusal != nil && !isPostponed {
		m.node.sim.eventCounts["commands refused before the log"]++
	}
	return refusal
}

// expectQuiet reports a group that is busy during the next quietWindow.
func (s *Sim) expectQuiet() { s.expectQuietUnless(func() bool { return false }) }

func (s *Sim) expectQuietUnless(isExcused func() bool) {
	before := make(map[consensus.GroupID]groupActivity)
	for id, r := range s.reference.groupRecords {
		before[id] = r.activity()
	}
	duplicatesBefore := s.eventCounts["late duplicates"]
	s.scheduleAfter(quietWindow, func() {
		if isExcused() {
			return
		}
		injected := s.eventCounts["late duplicates"] - duplicatesBefore
		for _, id := range slices.Sorted(maps.Keys(before)) {
			was, is := before[id], s.reference.groupRecords[id].activity()
			expired := was.expiringRecords - is.expiringRecords
			if n := is.entries - was.entries; n > maxQuietEntries+expired+injected {
				s.reportViolation("R38: without clients, group %d writes %d entries in %s", id, n, quietWindow)
			}
			if n := is.requests - was.requests; n > maxQuietRequests*len(s.reference.topology.DataGroups)+injected {
				s.reportViolation("R38: without clients, group %d gets %d requests in %s", id, n, quietWindow)
			}
		}
	})
}

// checkQuiet runs the cluster for a while after its clients have left. The controller may still begin to balance
// replicas, or the operator to end a drain. The next window counts then.
func (s *Sim) checkQuiet() {
	for window, isExcused := 0, true; isExcused && s.violation == nil; window++ {
		before := s.eventCounts[queuedChanges]
		hasExcuse := func() bool { return s.eventCounts[queuedChanges] > before && window < maxWindowsWithChanges }
		s.expectQuietUnless(hasExcuse)
		s.runEventsUntil(s.now+quietWindow, nil)
		isExcused = hasExcuse()
	}
}

// pauseIfRequested keeps a client from beginning new work before clientsPausedUntil.
func (c *simulatedClient) pauseIfRequested() {
	if left := c.sim.clientsPausedUntil - c.sim.now; left > 0 {
		c.sim.pausedClients++
		c.Sleep(left)
		c.sim.pausedClients--
	}
}
