package metrics

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Prometheus estimates a quantile as some value within its bucket, so the bucket's bounds limit the error.
func TestBucketsKeepQuantilesWithinAFactorOfTwo(t *testing.T) {
	const waits, holds = "lockd_acquire_wait_duration_seconds", "lockd_hold_duration_seconds"
	check := func(name string, took time.Duration) {
		reg := prometheus.NewPedanticRegistry()
		m := New(reg)
		m.ObserveGrant("jobs", took)
		m.ObserveRelease("jobs", ReleasedByClient, took)
		lower, upper := firstUsedBucket(t, reg, name)
		if lower < took.Seconds()/2 || upper > took.Seconds()*2 {
			t.Errorf("%s: %v is in the bucket from %v to %v", name, took, lower, upper)
		}
	}
	check(waits, 0)
	for took := 2 * time.Millisecond; took < 12*time.Hour; took = took * 3 / 2 {
		check(waits, took)
		check(holds, took)
	}
}

// firstUsedBucket returns the bounds of the lowest bucket of a histogram that has an observation.
func firstUsedBucket(t *testing.T, reg *prometheus.Registry, name string) (lower, upper float64) {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		if family.GetName() != name {
			continue
		}
		for _, bucket := range family.Metric[0].Histogram.Bucket {
			if bucket.GetCumulativeCount() > 0 {
				return lower, bucket.GetUpperBound()
			}
			lower = bucket.GetUpperBound()
		}
	}
	t.Fatalf("no bucket of %s has an observation", name)
	return 0, 0
}
