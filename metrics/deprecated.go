package metrics

import "github.com/prometheus/client_golang/prometheus"

// The metrics in this file have successors. Dashboards and alerts may still use them, so their names, types, labels
// and buckets never change.

func newDeprecatedPhaseDurations(reg prometheus.Registerer) *prometheus.HistogramVec {
	return newHistogramVec(reg, "lockd_transaction_phase_seconds",
		"Deprecated: use lockd_transaction_phase_duration_seconds.", fastBuckets(), "phase")
}

func (s *GroupSample) writeDeprecated(w sampleWriter) {
	w.counter("lockd_expirations_total",
		`Deprecated: use lockd_releases_total{reason="expired"}.`, s.State.ExpiryCount)
	w.counter("lockd_transaction_inquiries_total",
		"Deprecated: use lockd_transaction_status_queries_total.", s.State.StatusQueries)
	if s.IsLeading {
		w.gauge("lockd_intent_oldest_seconds",
			"Deprecated: use lockd_oldest_intent_seconds.", s.State.OldestIntent.Seconds())
	}
}
