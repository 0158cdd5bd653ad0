package sim

import (
	"fmt"
	"testing"
	"time"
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
