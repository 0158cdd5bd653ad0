package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
)

// batchFailureCodes returns the codes with which each kind of operation can fail in a batch.
func batchFailureCodes() map[string][]string {
	ofAll := []string{
		"invalid_request", "unauthenticated", "forbidden", "quota_exceeded", "unavailable", "outcome_unknown", "internal",
	}
	ofChanges := []string{"lease_not_found", "not_holder", "not_batchable", "idempotency_mismatch", "stale_sequence"}
	return map[string][]string{
		"acquire": slices.Concat(ofAll, ofChanges, []string{"lock_held", "mode_conflict"}),
		"release": slices.Concat(ofAll, ofChanges),
		"locate":  ofAll,
		"":        {"invalid_request"}, // too malformed to tell
	}
}

func (m *Metrics) addBatchMetrics() {
	m.batchSizes = newHistogramVec(m.registerer, "lockd_batch_operations",
		"Acquires and releases in each batch that this node has served, without malformed ones.",
		prometheus.ExponentialBuckets(1, 2, 9)).WithLabelValues()
	m.batchFailures = newCounterVec(m.registerer, "lockd_batch_failures_total",
		"Operations of batches that failed within a response of status 200, by the code of their result.", "op", "code")
	for op, codes := range batchFailureCodes() {
		for _, code := range codes {
			m.batchFailures.WithLabelValues(op, code) // so that it is 0 from the start
		}
	}
}

// ObserveBatch records the size of a batch. Its acquires need CountAcquire too.
func (m *Metrics) ObserveBatch(operations int) { m.batchSizes.Observe(float64(operations)) }

// CountBatchFailure counts an operation of a batch whose result has an error code.
func (m *Metrics) CountBatchFailure(op, code string) {
	m.batchFailures.WithLabelValues(op, code).Inc()
}
