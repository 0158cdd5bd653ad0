//go:build !race

package sim

import "flag"

const defaultRuns = 30

var strikesFlag = flag.Int("sim.strikes", 32, "try one in this `number` of the combinations of a fault and a step of a move or a replica")
