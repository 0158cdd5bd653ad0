package nodemetrics

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// requestResults are the values of the label result that acquires and renewals have in common.
var requestResults = []string{"rejected", "denied", "throttled", "full", "overloaded", "unavailable", "unknown"}

// AddResults adds the counters of requests as their clients see them, whichever layer of a node has refused them. The
// returned function counts n acquires or, with isRenewal, n renewals. It panics for a result that they cannot have.
func AddResults(reg prometheus.Registerer) func(isRenewal bool, result string, n int) {
	acquires := newResultCounters(reg, "lockd_acquire_results_total",
		"Acquires by their result for the client, whichever layer has refused them. Each grant counts once.",
		"granted", "held", "cancelled")
	renewals := newResultCounters(reg, "lockd_renewal_results_total",
		"Lease renewals by their result for the client, whichever layer has refused them.", "renewed", "not_found")
	return func(isRenewal bool, result string, n int) {
		counters := acquires
		if isRenewal {
			counters = renewals
		}
		counters[result].Add(float64(n))
	}
}

// newResultCounters returns the counters of one metric by result.
func newResultCounters(reg prometheus.Registerer, name, help string, own ...string) map[string]prometheus.Counter {
	vector := promauto.With(reg).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"result"})
	counters := make(map[string]prometheus.Counter)
	for _, result := range append(own, requestResults...) {
		counters[result] = vector.WithLabelValues(result)
	}
	return counters
}
