package datagroup

import (
	"sync/atomic"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/metrics"
)

// Metrics are the metrics of a shard. Other goroutines read the atomic fields.
type Metrics struct {
	LatestStats   atomic.Pointer[lease.Stats] // after the last entries
	LatestUsage   atomic.Pointer[lease.Usage] // likewise, under this node's quota
	LastToken     atomic.Uint64
	grantCount    atomic.Uint64 // while this replica led
	statsOutdated bool          // entries were applied since LatestStats was stored

	decisionCounts [leasepb.Verdict_VERDICT_RESTART + 1]atomic.Uint64 // of transactions by verdict, while this replica led
	statusQueries  atomic.Uint64
	oldestIntent   atomic.Int64 // first sight of the oldest one, by the node's clock; 0: none
}

// SampleState returns the present values. now is the time of the group's clock. Any goroutine may
// call it.
func (m *Metrics) SampleState(now time.Duration, today time.Time) metrics.DataGroupSample {
	stats := m.LatestStats.Load()
	var oldestIntent time.Duration
	if since := m.oldestIntent.Load(); since != 0 {
		oldestIntent = now - time.Duration(since)
	}
	return metrics.DataGroupSample{
		HeldLocks: stats.HeldLocks, Leases: stats.Leases, Waiters: stats.Waiters,
		IdempotencyKeys: stats.IdempotencyKeys, Bytes: stats.Bytes,
		OldestWait: ageAt(today, stats.FirstQueuedAtUnixMs), OldestJobWait: ageAt(today, stats.FirstJobQueuedAtUnixMs),
		GrantCount: m.grantCount.Load(), LastToken: m.LastToken.Load(),
		Transactions: stats.Transactions, EndedLeases: stats.EndedLeases, Intents: stats.Intents, OldestIntent: oldestIntent,
		CommitCount:  m.decisionCounts[leasepb.Verdict_VERDICT_COMMIT].Load(),
		AbortCount:   m.decisionCounts[leasepb.Verdict_VERDICT_ABORT].Load(),
		RestartCount: m.decisionCounts[leasepb.Verdict_VERDICT_RESTART].Load(), StatusQueries: m.statusQueries.Load(),
	}
}

// ageAt returns 0 for the time 0. An age is never negative, although another node's clock may have given the time.
func ageAt(now time.Time, unixMs int64) time.Duration {
	if unixMs == 0 {
		return 0
	}
	return max(0, now.Sub(time.UnixMilli(unixMs)))
}

// publishStats lets other goroutines read the totals of the state. One allocation serves both values.
func (s *Shard) publishStats() {
	latest := &struct {
		stats lease.Stats
		usage lease.Usage
	}{s.State.Stats(), s.State.Usage(s.requests.Quotas.GroupBytes)}
	s.Metrics.LatestStats.Store(&latest.stats)
	s.Metrics.LatestUsage.Store(&latest.usage)
	s.Metrics.LastToken.Store(s.State.Counter())
}

// countEvents counts the grants and expiries of an entry that this replica has applied as the leader. It calls
// Config.HoldEnded for each holder that a lock has lost, and Config.HoldExpired too if the holder's lease has expired.
func (s *Shard) countEvents(events []lease.Event) {
	for i := range events {
		switch e := &events[i]; e.Type {
		case leasepb.EventType_EVENT_ACQUIRED:
			s.Metrics.grantCount.Add(1)
		case leasepb.EventType_EVENT_RELEASED, leasepb.EventType_EVENT_EXPIRED, leasepb.EventType_EVENT_FORCED:
			if f := s.config.HoldExpired; f != nil && e.Type == leasepb.EventType_EVENT_EXPIRED {
				f(e)
			}
			if f := s.config.HoldEnded; f != nil {
				// The two times can be those of different nodes.
				f(e.Namespace, e.Type, time.Duration(max(0, e.AtUnixMs-e.GrantedAtUnixMs))*time.Millisecond)
			}
		}
	}
}
