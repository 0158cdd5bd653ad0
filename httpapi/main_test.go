package httpapi

import (
	"flag"
	"testing"
)

func TestMain(m *testing.M) {
	// The parallel tests wait for timers, so the number of cores is too low a default.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	m.Run()
}
