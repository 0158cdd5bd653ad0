//go:build slow

package proc

import (
	"net/http"
	"testing"
	"time"
)

// A node shows its time of day in the Date header. Leases follow the monotonic clock, which a step must not touch.
func TestClockShiftsOnlyTheTimeOfDay(t *testing.T) {
	t.Cleanup(func() {
		if err := RemoveBinary(); err != nil {
			t.Error(err)
		}
	})
	const year = 365 * 24 * time.Hour
	n := NewCluster(t, Options{NodeCount: 1}).Nodes[0]
	requireOffset := func(want time.Duration) {
		t.Helper()
		before := time.Now().Truncate(time.Second)
		shown, err := http.ParseTime(GetJSON(n.URL, "/healthz").Header.Get("Date"))
		if unshifted := shown.Add(-want); err != nil || unshifted.Before(before) || unshifted.After(time.Now()) {
			t.Fatalf("at %s, with an offset of %s, the node shows %s: %v", before, want, shown, err)
		}
	}
	clock := n.StartWithClock(-year)
	n.AwaitReady(Patience)
	requireOffset(-year)

	const acquire = "/v1/namespaces/default/locks/a/acquire"
	PostJSON(n.URL, acquire, map[string]any{"ttl": "1h"}).RequireStatus(t, http.StatusOK)
	for _, offset := range []time.Duration{year, 0} {
		clock.SetOffset(offset)
		requireOffset(offset)
		PostJSON(n.URL, acquire, map[string]any{"ttl": "1h"}).RequireStatus(t, http.StatusConflict)
	}
}
