package datagroup

import (
	"math"

	"lockd/lease"
	"lockd/metrics"
)

// An alert must report a monitored job that has failed or is overdue, even while its group is busy. So the leader
// publishes the group's jobs where a scrape of the metrics can read them without waiting. The jobs of a group without a
// leader are in no scrape, which must not look as if all were well. So each sample also says which share of the ring it
// covers. The ring is the set of all hashes that a namespace can have.

// JobsSample returns the group's monitored jobs, or nil unless this replica leads. Any goroutine may call it, and it
// neither gives the group work nor waits for it.
func (s *Shard) JobsSample() *metrics.JobsSample { return s.jobsSample.Load() }

// observeJobs is called for each entry that a leader has applied.
func (s *Shard) observeJobs(rangesChanged bool) {
	last := s.jobsSample.Load()
	if rangesChanged || last == nil || last.Jobs != s.State.MonitoredJobs() || last.FirstRuns != s.State.FirstRuns() {
		s.publishJobs()
	}
}

func (s *Shard) publishJobs() {
	s.jobsSample.Store(&metrics.JobsSample{
		Group: uint64(s.id), RingRatio: ringRatio(s.State.ActiveRanges()), Jobs: s.State.MonitoredJobs(),
		FirstRuns: s.State.FirstRuns(),
	})
}

// ringRatio returns the part of the ring that the ranges cover, to about 12 decimal places. The alerts need the ratios
// of all groups to add up to exactly 1, and not to 1 while a move has frozen as little as one hash.
//
// So each boundary gets a position that a float64 holds exactly, and which cancels out between neighboring ranges. The
// low bits of a hash are added to its position, because dropping them would give a narrow range no width.
func ringRatio(ranges []lease.HashRange) float64 {
	const (
		scale   = 1 << 12
		ringEnd = (math.MaxUint64 + 1) / scale
	)
	position := func(hash uint64) float64 { return float64(hash/scale + hash%scale) }
	var width float64
	for _, r := range ranges {
		end := float64(ringEnd)
		if r.Last < math.MaxUint64 {
			end = position(r.Last + 1)
		}
		width += end - position(r.First)
	}
	return width / ringEnd
}
