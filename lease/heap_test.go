//go:build soak

package lease

import (
	"runtime"
	"testing"
)

// TestHeapPerLock bounds the memory of a held lock with a tenth of its lease.
func TestHeapPerLock(t *testing.T) {
	const leases, locksEach = 20_000, 10
	before := heap()
	s := loaded(leases, locksEach)
	if perLock := (heap() - before) / (leases * locksEach); perLock >= 600 {
		t.Errorf("%d bytes a lock", perLock)
	}
	runtime.KeepAlive(s)
}
