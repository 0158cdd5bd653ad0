package metrics

import (
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"lockd/lease/lockhistory"
)

// LockSample describes a lock that the operator has named, at scrape time.
type LockSample struct {
	Namespace, Lock  string
	Grants, Expiries uint64 // counted by this node since the process started
	// State is nil unless this node leads the lock's group, so that a sum over all nodes counts the lock once.
	State *LockState
	// Runs is nil like State, and also while the lock's group records no history.
	Runs *lockhistory.Runs
}

// LockState is the current state of a named lock. The zero value is a free lock.
type LockState struct {
	Holders, Waiters          int
	Owners                    []string // of the oldest holders; may have duplicates
	PermitsUsed, PermitsLimit int
	OldestHold, OldestWait    time.Duration
}

func (s *LockSample) collect(out chan<- prometheus.Metric) {
	w := sampleWriter{out, prometheus.Labels{"namespace": s.Namespace, "lock": s.Lock}}
	w.counter("lockd_lock_grants_total",
		"Grants of a lock named in --metrics-locks. Each counts on one node, which loses it if it dies before a scrape.",
		s.Grants)
	w.counter("lockd_lock_expiries_total",
		"Holders of a named lock whose lease expired. Each counts on one node.", s.Expiries)
	state := s.State
	if state == nil {
		return
	}
	w.gauge("lockd_lock_holders",
		"Holders of a named lock; 0 while it is free, also during a minimum hold or lock-delay. Leader only.",
		float64(state.Holders))
	w.gauge("lockd_lock_waiters", "Requests queued for a named lock. Leader only.", float64(state.Waiters))
	w.gauge("lockd_lock_permits_used",
		"Permits of a named semaphore that are held or in a lock-delay. Leader only.", float64(state.PermitsUsed))
	w.gauge("lockd_lock_permits_limit",
		"Limit of a named semaphore; 0 while it is unused, and for other locks. Leader only.",
		float64(state.PermitsLimit))
	w.gauge("lockd_lock_hold_seconds",
		"Time since a named lock's oldest holder acquired it, or 0. "+
			"Omits long leases whose home is the lock's group. Leader only.",
		state.OldestHold.Seconds())
	w.gauge("lockd_lock_wait_seconds",
		"Age of the oldest wait for a named lock, or 0. Leader only.", state.OldestWait.Seconds())

	// Invalid UTF-8 in a label, or two equal series, would fail the whole scrape.
	isWritten := make(map[string]bool)
	for _, owner := range state.Owners {
		owner = strings.ToValidUTF8(owner, "\uFFFD")
		if isWritten[owner] {
			continue
		}
		isWritten[owner] = true
		info := sampleWriter{out, prometheus.Labels{"namespace": s.Namespace, "lock": s.Lock, "owner": owner}}
		info.gauge("lockd_lock_holder_info", "1 for each owner among a named lock's 10 oldest holders. Leader only.", 1)
	}
}
