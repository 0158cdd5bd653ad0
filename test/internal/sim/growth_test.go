package sim

import (
	"testing"
	"time"

	"lockd/api"
)

// Several nodes join at once while clients work. The time that this takes calibrates the model with which package
// systemgroup simulates larger clusters: TestModelIsSlowerThanTheSimulator has the same sizes and bounds.
func TestManyNodesJoin(t *testing.T) {
	size := struct {
		nodes, groups int
		within        time.Duration
	}{6, 6, 9 * time.Second}
	if seedDivisor <= 4 {
		size.nodes, size.groups, size.within = 12, 48, 20*time.Second
	}
	var took time.Duration
	grow := func(s *Sim) {
		began := s.now
		for len(s.nodes) < size.nodes {
			s.addNewNode()
		}
		var poll func()
		poll = func() {
			if took = s.now - began; s.checkChangesFinished() != nil {
				s.scheduleAfter(100*time.Millisecond, poll)
			}
		}
		poll()
	}
	r, err := simulate(t, Config{
		Seed: 1, FaultDuration: 5*time.Second + size.within, WithoutFaults: true,
		NodeCount: 3, GroupCount: size.groups, ReplicationFactor: 3,
		startFaults: func(s *Sim) { s.scheduleAfter(5*time.Second, func() { grow(s) }) },
	})
	if err != nil {
		report(t, r, err)
		return
	}
	t.Logf("3 to %d nodes with %d groups: %v of simulated time", size.nodes, size.groups, took)
	if took == 0 || took > size.within {
		t.Errorf("the nodes have joined after %v of simulated time, want at most %v", took, size.within)
	}
}

// Moves between different pairs of groups are open together, while clients use leases across all of them and faults
// happen (R1, R7, R23).
func TestConcurrentMoves(t *testing.T) {
	const allSeeds = 24
	concurrent := 0
	for seed := range uint64(allSeeds) {
		if seed >= seedCount(allSeeds) && concurrent > 0 {
			break // faults can keep the moves of a run apart
		}
		r, err := simulate(t, Config{
			Seed: 700 + seed, FaultDuration: 12 * time.Second, NodeCount: 3, GroupCount: 3,
			startFaults: func(s *Sim) {
				s.scheduleAfter(4*time.Second, func() {
					s.requestNewChange(api.ChangeRequest{Kind: api.AddGroups, Add: 3})
					s.injectFaults()
				})
			},
		})
		if err != nil {
			report(t, r, err)
			return
		}
		concurrent += r.EventCounts["moves opened beside others"]
	}
	if concurrent == 0 {
		t.Error("no two moves were open together: the test exercised nothing")
	}
}
