package sim

import (
	"testing"
	"time"
)

// All clients deploy numbered runs, while leaders change, namespaces move and responses are lost.
func TestR41RanksUnderFaults(t *testing.T) {
	runUntilExercised(t, Config{
		Seed: 4100, FaultDuration: 20 * time.Second, GroupCount: 3, ClientCount: 6, changesGroups: true,
		clientScript: func(c *simulatedClient) {
			for !c.sim.clientsEnding {
				c.user.DeployRuns(namespaces[0])
				c.user.Step()
			}
		},
	}, "outranked requests", "ranks cleared", "checkpoints of ranks", "moved: queue entries")
}
