package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/test/internal/history"
)

// A fault between two steps must not leave a transaction unfinished: the node that has
// applied the step is killed, paused, cut off or loses its leadership, or leases are
// revoked. Afterwards no part of a transaction may be left (S5).
func TestEveryStepOfATransaction(t *testing.T) {
	seed := uint64(0)
	for i, step := range transactionSteps {
		for j, a := range stepFaults {
			if uint64((i+j)%len(stepFaults)) >= seedCount(uint64(len(stepFaults))) {
				continue // each step gets other faults
			}
			t.Run(fmt.Sprintf("%s at %s", a.name, step), func(t *testing.T) {
				for try := 0; ; try++ {
					seed++
					r, err := simulate(t, Config{
						Seed: seed, FaultDuration: 10 * time.Second, WithoutFaults: true, GroupCount: 3,
						startFaults: func(s *Sim) {
							s.scheduleAfter(s.randomDuration(3*time.Second, 6*time.Second), func() {
								planned := a
								planned.stepName = step
								s.faults.planned = &planned
							})
						},
					})
					if err != nil {
						report(t, r, err)
						return
					}
					if r.EventCounts["step fault at "+step] > 0 && r.EventCounts["transactions: VERDICT_COMMIT"] > 0 {
						return
					}
					if try == 20 || try == 5 && step != "remote_leases_empty" { // many runs do not reach that one
						t.Fatal("no run reached the step: the test exercised nothing")
					}
				}
			})
		}
	}
}

// Each outcome of an early round must occur, also in the few runs of a quick test (R44, R45).
func TestEarlyRounds(t *testing.T) {
	mustExercise := []string{
		"early rounds: committed", "early rounds: continued", "early rounds: aborted", "early rounds: with a key",
		"early rounds: withdrawn", "early rounds: during a move", "early rounds: during a backup",
		"early rounds: omitted Finishes", "releases that replace a Finish", "holds of commits checked",
	}
	total := make(history.Counts)
	isMissing := func(counter string) bool { return total[counter] == 0 }
	seeds := seedCount(40)
	for i := uint64(0); i < seeds || slices.ContainsFunc(mustExercise, isMissing); i++ {
		if i > seeds+20 {
			t.Fatalf("the runs did not exercise all of %q: %v", mustExercise, total)
		}
		r, err := simulate(t, Config{
			Seed: 4400 + i, FaultDuration: 15 * time.Second, GroupCount: 3, changesGroups: true,
			startFaults: func(s *Sim) {
				for at := 3 * time.Second; at < s.cfg.FaultDuration; at += time.Second {
					s.scheduleFault(at, s.holdCommits)
				}
				s.scheduleFault(8*time.Second, s.injectFaults)
			},
		})
		if err != nil {
			report(t, r, err)
			return
		}
		total.Add(r.EventCounts)
	}
}

// In a cluster without faults the effects of a decision must arrive in all groups within
// a second: the grants of a transaction, and the end of a lease with locks in other
// groups.
func TestDecisionsArriveSoon(t *testing.T) {
	for seed := range seedCount(10) {
		r, err := simulate(t, Config{Seed: 100 + seed, FaultDuration: 30 * time.Second, WithoutFaults: true, GroupCount: 3})
		if err != nil {
			report(t, r, err)
			continue
		}
		if r.EventCounts["grants that reached other groups"] == 0 || r.EventCounts["lease ends that reached other groups"] == 0 {
			t.Errorf("seed %d: %d decisions and %d lease ends concerned another group: the test exercised nothing", seed, r.EventCounts["grants that reached other groups"], r.EventCounts["lease ends that reached other groups"])
		}
	}
}
