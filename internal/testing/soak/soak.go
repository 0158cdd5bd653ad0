// Package soak lets one test serve two tiers. Normally a random test has a fixed seed and a small size, so that it
// fails only when the code changes. Under "make soak" it gets a new seed and its full size.
//
// Tests that belong to the soak alone, such as measurements, have the build tag soak instead.
package soak

import (
	"flag"
	"fmt"
	"os"
	"strconv"
)

// seedVariable holds the seed of a round of the soak. Setting it by hand repeats that round.
const seedVariable = "SOAK_SEED"

// Enabled reports whether the test runs in the soak.
func Enabled() bool { return os.Getenv(seedVariable) != "" }

// Seed returns the seed of the soak's round, or fixed outside the soak. A test that fails must print its seed.
func Seed(fixed uint64) uint64 {
	if !Enabled() {
		return fixed
	}
	seed, err := strconv.ParseUint(os.Getenv(seedVariable), 10, 64)
	if err != nil {
		panic(fmt.Sprintf("%s must be a decimal number: %v", seedVariable, err))
	}
	return seed
}

// Size returns full in the soak, and quick otherwise.
func Size[T any](quick, full T) T {
	if Enabled() {
		return full
	}
	return quick
}

// SeedRapid makes the property tests of pgregory.net/rapid follow Seed; by default, rapid draws a new seed for each
// run. Call it from an init function of the package's tests. RAPID_SEED and -rapid.seed take precedence.
func SeedRapid() {
	seed := flag.Lookup("rapid.seed")
	if seed == nil {
		panic("the tests of this package do not import rapid")
	}
	if seed.Value.String() != "0" {
		return
	}
	if err := seed.Value.Set(strconv.FormatUint(Seed(1), 10)); err != nil {
		panic(err)
	}
}
