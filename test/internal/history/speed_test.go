//go:build soak

package history

import (
	"testing"
	"time"
)

func TestALongHistoryIsCheckedQuickly(t *testing.T) {
	ops := newWorld(testSeed(t), 0.05).run(2000, 20)
	began := time.Now()
	c, err := CheckLocks(ops, 10*time.Second)
	took := time.Since(began)
	t.Logf("%d operations in %s: %+v", len(ops), took, c)
	if err != nil {
		t.Fatal(err)
	}
	if took > 2*time.Second {
		t.Errorf("%d operations took %s", len(ops), took)
	}
}
