package sim

import (
	"fmt"
	"testing"
	"time"
)

// A fault between two steps must not leave a change of nodes unfinished: the leader of
// the system group, the leader of the changed group, or the changed node is killed,
// paused, cut off or loses its leaderships. Afterwards every replica must be in its place
// (R21).
func TestEveryStepOfAReplica(t *testing.T) {
	runs := uint64(0)
	for _, step := range replicaSteps {
		for _, a := range nodeStepFaults {
			for _, of := range replicaFaultTargets {
				if runs++; runs%uint64(*strikesFlag) != 0 {
					continue
				}
				t.Run(fmt.Sprintf("%s of the %s at %s", a.name, of, step), func(t *testing.T) {
					a.stepName, a.faultTarget = step, of
					hitStep(t, Config{Seed: 100 * runs, GroupCount: 2, NodeCount: 5}, a, (*Sim).changeNodesOnce)
				})
			}
		}
	}
}

// A voter that still replays its log knows only former members. If it is cut off with a
// quorum of them, they must not elect a leader (R21).
func TestReplayWhileMembersChange(t *testing.T) {
	changed := 0
	for seed := range uint64(30) {
		if seed >= seedCount(30) && changed >= atLeast(10) {
			break
		}
		r, err := simulate(t, Config{
			Seed: seed, FaultDuration: 20 * time.Second, WithoutFaults: true, GroupCount: 2, NodeCount: 5, ReplicationFactor: 3,
			startFaults: func(s *Sim) {
				s.scheduleAfter(s.randomDuration(4*time.Second, 8*time.Second), s.changeMembersDuringReplay)
			},
		})
		if err != nil {
			report(t, r, err)
			return
		}
		changed += r.EventCounts["members changed during a replay"]
	}
	if changed < atLeast(10) {
		t.Errorf("members changed during %d replays: the test exercised too little", changed)
	}
}
