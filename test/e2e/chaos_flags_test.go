//go:build slow || chaos

package e2e

import (
	"flag"
	"testing"

	"lockd/internal/testing/soak"
)

var (
	chaosDuration = flag.Duration("chaos.duration", 0, "least `duration` of each test with random faults")
	chaosSeed     = flag.Uint64("chaos.seed", 0, "`seed` of these faults; 0: a fixed one, or that of the soak")
)

// newSeed returns the seed of a test with random faults, and logs it.
func newSeed(t *testing.T) uint64 {
	t.Helper()
	seed := *chaosSeed
	if seed == 0 {
		seed = soak.Seed(1)
	}
	t.Logf("-chaos.seed=%d", seed)
	return seed
}
