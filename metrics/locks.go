package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// AcquireOutcome is the outcome of an acquire for its client.
type AcquireOutcome int

// The outcomes of an acquire.
const (
	AcquireGranted     AcquireOutcome = iota
	AcquireHeld                       // other leases hold the lock, possibly until the end of the wait
	AcquireCancelled                  // the client disconnected, or its request was released, withdrawn or superseded
	AcquireRefused                    // other refusals: unknown lease, other mode, a quota
	AcquireUnavailable                // certainly not done
	AcquireUnknown                    // possibly done
	acquireOutcomes
)

var acquireOutcomeNames = [acquireOutcomes]string{"granted", "held", "cancelled", "refused", "unavailable", "unknown"}

// ReleaseReason says what ended the hold of a lock.
type ReleaseReason int

// The reasons of a release.
const (
	ReleasedByClient ReleaseReason = iota // also if the client did not get the answer to its acquire
	ReleasedByExpiry                      // nobody renewed the lease
	ReleasedByForce                       // an operator took the lock away
	releaseReasons
)

var releaseReasonNames = [releaseReasons]string{"released", "expired", "forced"}

// KeepaliveOutcome is the outcome of a keepalive for one lease.
type KeepaliveOutcome int

// The outcomes of a keepalive.
const (
	KeepaliveRenewed     KeepaliveOutcome = iota
	KeepaliveNotFound                     // the lease has ended
	KeepaliveUnavailable                  // certainly not done
	KeepaliveUnknown                      // possibly done
	keepaliveOutcomes
)

var keepaliveOutcomeNames = [keepaliveOutcomes]string{"renewed", "not_found", "unavailable", "unknown"}

// namespaceMetrics are the metrics of one namespace, or of all that the operator has not named.
type namespaceMetrics struct {
	acquireCounters [acquireOutcomes]prometheus.Counter
	releaseCounters [releaseReasons]prometheus.Counter
	waitDuration    prometheus.Observer
	holdDuration    prometheus.Observer
}

// addLockMetrics adds the acquires and keepalives of this node's clients, and the locks that are
// released in the groups that this node leads.
func (m *Metrics) addLockMetrics(namespaces []string) {
	reg := m.registerer
	// Prometheus interpolates within a bucket, so a quantile can be wrong by the factor between two bounds. The bound 0
	// makes it exactly 0 for the grants that did not wait.
	waitBuckets := append([]float64{0}, prometheus.ExponentialBuckets(100e-6, 2, 30)...) // up to 15 hours
	holdBuckets := prometheus.ExponentialBuckets(1e-3, 2, 27)                            // from 1 ms to 19 hours
	acquires := newCounterVec(reg, "lockd_acquires_total",
		"Acquire requests served by this node, by outcome: granted, held (by others), cancelled, "+
			"refused (for any other reason), unavailable (not done) or unknown. "+
			"A multi-lock counts once, in the namespace of its first lock.",
		"outcome", "namespace")
	waits := newHistogramVec(reg, "lockd_acquire_wait_duration_seconds",
		"Time that each grant spent queued, or 0 if it did not wait. A wait of several requests counts once.",
		waitBuckets, "namespace")
	releases := newCounterVec(reg, "lockd_releases_total",
		"Locks given up while this node led their group, by reason: released, expired or forced (taken away).",
		"reason", "namespace")
	holds := newHistogramVec(reg, "lockd_hold_duration_seconds",
		"Time from the grant of a lock to its release or expiry.", holdBuckets, "namespace")
	metricsOf := func(namespace string) *namespaceMetrics {
		n := &namespaceMetrics{waitDuration: waits.WithLabelValues(namespace), holdDuration: holds.WithLabelValues(namespace)}
		for outcome, name := range acquireOutcomeNames {
			n.acquireCounters[outcome] = acquires.WithLabelValues(name, namespace)
		}
		for reason, name := range releaseReasonNames {
			n.releaseCounters[reason] = releases.WithLabelValues(name, namespace)
		}
		return n
	}
	m.otherNamespaces, m.namedNamespaces = metricsOf(""), make(map[string]*namespaceMetrics)
	for _, namespace := range namespaces {
		m.namedNamespaces[namespace] = metricsOf(namespace)
	}
	keepalives := newCounterVec(reg, "lockd_keepalives_total",
		"Lease renewals served by this node, by outcome: renewed, not_found, unavailable (not done) or unknown. "+
			"Each lease of a batch counts.", "outcome")
	for outcome, name := range keepaliveOutcomeNames {
		m.keepaliveCounters[outcome] = keepalives.WithLabelValues(name)
	}
	m.withdrawals = newCounterVec(reg, "lockd_withdrawals_total",
		"Withdrawals of acquires that this node has confirmed. They do not count as acquires.").WithLabelValues()
}

func (m *Metrics) metricsOf(namespace string) *namespaceMetrics {
	if n := m.namedNamespaces[namespace]; n != nil {
		return n
	}
	return m.otherNamespaces
}

// CountAcquire counts an answered acquire request. A new grant needs ObserveGrant too.
func (m *Metrics) CountAcquire(namespace string, outcome AcquireOutcome) {
	m.metricsOf(namespace).acquireCounters[outcome].Inc()
}

// ObserveGrant records the whole time for which a grant was queued, which is 0 if the lock was free. Call it once for
// each grant, however many requests receive it.
func (m *Metrics) ObserveGrant(namespace string, waited time.Duration) {
	m.metricsOf(namespace).waitDuration.Observe(waited.Seconds())
}

// ObserveRelease records that a lock was released, held after its grant.
func (m *Metrics) ObserveRelease(namespace string, reason ReleaseReason, held time.Duration) {
	n := m.metricsOf(namespace)
	n.releaseCounters[reason].Inc()
	n.holdDuration.Observe(held.Seconds())
}

// CountWithdrawal counts a withdrawal that has taken effect.
func (m *Metrics) CountWithdrawal() { m.withdrawals.Inc() }

// CountKeepalive counts one lease of a keepalive.
func (m *Metrics) CountKeepalive(outcome KeepaliveOutcome) { m.keepaliveCounters[outcome].Inc() }
