package datagroup

import (
	"math"

	"lockd/lease"
	"lockd/metrics"
)

// JobsSample returns the group's monitored jobs, or nil unless this replica leads. Any goroutine may call it, and it
// neither gives the group work nor waits for it.
func (s *Shard) JobsSample() *metrics.JobsSample { return s.jobsSample.Load() }

// observeJobs is called for each entry that a leader has applied.
func (s *Shard) observeJobs(rangesChanged bool) {
	if last := s.jobsSample.Load(); rangesChanged || last == nil || last.Jobs != s.State.MonitoredJobs() {
		s.publishJobs()
	}
}

func (s *Shard) publishJobs() {
	s.jobsSample.Store(&metrics.JobsSample{
		Group: uint64(s.id), RingRatio: ringRatio(s.State.ActiveRanges()), Jobs: s.State.MonitoredJobs(),
	})
}

// ringRatio returns the part of the ring that the ranges cover. It counts evenly spaced points, few enough that
// floating point adds the ratios without rounding. However the ring is divided, the sum is therefore exactly 1.
func ringRatio(ranges []lease.HashRange) float64 {
	const (
		spacing   = 1 << 12
		allPoints = (math.MaxUint64 + 1) / spacing
	)
	var points uint64
	for _, r := range ranges {
		points += r.Last/spacing - r.First/spacing
		if r.First%spacing == 0 {
			points++
		}
	}
	return float64(points) / allPoints
}
