package sim

import (
	"testing"
	"time"
)

// All promises hold while the leaders gather, and while load spreads them again.
func TestLeadersGatherAndSpreadUnderFaults(t *testing.T) {
	const spareSeeds = 20
	saturated := 0
	for i := uint64(0); i < seedCount(20) || saturated == 0 && i < spareSeeds; i++ {
		r, err := simulate(t, Config{
			Seed: 7*(1200+i) + 6, FaultDuration: 20 * time.Second, NodeCount: 3, GroupCount: 3, ClientCount: 4,
		})
		if err != nil {
			report(t, r, err)
		}
		saturated += r.EventCounts["saturated leaders"]
	}
	if saturated == 0 {
		t.Error("no node has led all groups under load: the test exercised nothing")
	}
}
