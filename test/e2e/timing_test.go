package e2e

import (
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// promised returns the limit for something that lockd promises to do within d. Only the soak holds lockd to that,
// because a busy machine misses any deadline. Otherwise the limit guards against hanging.
func promised(d time.Duration) time.Duration { return soak.Size(d+proc.Patience, d) }

// parallelUnlessTimed lets a test run in parallel, except in the soak, where it checks times or runs at full load.
func parallelUnlessTimed(t *testing.T) {
	if !soak.Enabled() {
		t.Parallel()
	}
}

// throttle pauses a client between two requests, so that it leaves the CPU to other tests. In the soak, clients
// run at full speed.
func throttle(d time.Duration) { time.Sleep(soak.Size(d, 0)) }
