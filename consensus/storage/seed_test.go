package storage_test

import (
	"flag"
	"strconv"
	"testing"

	"lockd/internal/testing/soak"
)

// stride thins out the tests that open a store for each of many faults: they try one fault in so many. The tag slow
// sets it to 1.
var stride = 7

// sampleOf returns the number of random faults to try instead of all.
func sampleOf(all int) int { return max(1, all/stride) }

func TestMain(m *testing.M) {
	soak.SeedRapid()
	if err := flag.Set("rapid.checks", strconv.Itoa(soak.Size(sampleOf(30), 300))); err != nil {
		panic(err)
	}
	m.Run()
}
