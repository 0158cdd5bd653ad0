// Package metrics contains the Prometheus collectors of a node.
//
// Other packages call its methods when an event happens, or register a function that returns samples at scrape time.
// The package starts no goroutine.
//
// All metrics keep these rules:
//  1. names start with lockd_ and end with a base unit; latencies are histograms that
//     start at 100 microseconds;
//  2. labels have a bounded number of values. None names a lease. Namespaces and locks appear only if the operator has
//     named them, with a few owners of each lock, or if they belong to a job that a client has asked to monitor, up to
//     maxJobsPerGroup jobs in each group;
//  3. values that can be read at scrape time are read then (the Add methods); only events
//     are counted when they happen. Their labels are resolved in advance, so that a
//     request builds no string and takes no lock;
//  4. a counter is exported as 0 before its first event, because rate() cannot see the
//     events with which a series begins. Where that would take too many series, as for each
//     status of each route, a coarser counter keeps the rule, and the dashboard uses that.
//
// All methods may be called from any goroutine.
package metrics

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics contains the collectors of one node.
type Metrics struct {
	registerer prometheus.Registerer

	requestCounters   *prometheus.CounterVec
	requestDurations  *prometheus.HistogramVec
	responseCounters  *responseCounters
	keepaliveCounters [keepaliveOutcomes]prometheus.Counter
	acquireResults    resultCounters
	renewalResults    resultCounters
	batchSizes        prometheus.Observer
	batchFailures     *prometheus.CounterVec
	withdrawals       prometheus.Counter
	namedNamespaces   map[string]*namespaceMetrics // never changed
	otherNamespaces   *namespaceMetrics
	phaseDurations    map[string]prometheus.Observer
	fsyncDuration     prometheus.Histogram
	applyDuration     *prometheus.HistogramVec
	droppedLines      prometheus.Counter
	quotaRefusals     *prometheus.CounterVec
	keyFetches        *prometheus.CounterVec
}

// transactionPhases are the phases of two-phase commit. "prepare" ends with the vote of a
// participant, "decide" with the entry that commits or aborts, and "finish" with the
// acknowledgement of a participant.
var transactionPhases = []string{"prepare", "decide", "finish"}

// quotaNames are the quotas that an operator can set. All others are counted as "fixed".
var quotaNames = []string{"group_bytes", "caller_leases", "caller_waits", "caller_rate", "fixed"}

// New registers the collectors on reg and panics if reg already has them. AddNodeMetrics,
// AddStoreMetrics, AddGroupMetrics, AddPeerMetrics and AddCertificate add those that are read
// at scrape time. The metrics of locks have a label for each of the namespaces; it is empty for
// all others, which is no label in Prometheus.
func New(reg prometheus.Registerer, namespaces ...string) *Metrics {
	m := &Metrics{
		registerer: reg,
		requestCounters: newCounterVec(reg, "lockd_http_requests_total",
			"REST requests served, by route, method and status code. Consul requests have routes such as "+
				"/v1/kv/{key}. A batch is one request with status 200, even if its operations fail. "+
				"A series begins with its first request, which rate() misses: use lockd_http_responses_total for errors.",
			"route", "method", "code"),
		responseCounters: newResponseCounters(reg),
		requestDurations: newHistogramVec(reg, "lockd_http_request_duration_seconds",
			"Latency of REST requests, excluding requests that waited for a lock or a change.",
			fastBuckets(), "route", "method"),
		phaseDurations: make(map[string]prometheus.Observer),
		fsyncDuration: promauto.With(reg).NewHistogram(prometheus.HistogramOpts{
			Name:    "lockd_fsync_duration_seconds",
			Help:    "Latency of durable writes to the store, which all groups of the node share.",
			Buckets: fastBuckets(),
		}),
		applyDuration: newHistogramVec(reg, "lockd_apply_duration_seconds",
			"Time taken to apply a batch of log entries.", fastBuckets(), "group"),
		droppedLines: promauto.With(reg).NewCounter(prometheus.CounterOpts{
			Name: "lockd_log_dropped_lines_total",
			Help: "Log lines dropped because the log output was too slow.",
		}),
		quotaRefusals: newCounterVec(reg, "lockd_quota_refusals_total",
			"Requests that this node refused because they exceeded a quota.", "quota"),
		keyFetches: newCounterVec(reg, "lockd_issuer_key_fetches_total",
			"Attempts of this node to fetch the keys of a JWT issuer, by result: ok or failed.", "issuer", "result"),
	}
	phases := newHistogramVec(reg, "lockd_transaction_phase_duration_seconds",
		"Duration of each phase of the transactions that this node coordinates, per participant: "+
			"prepare, decide or finish.",
		fastBuckets(), "phase")
	for _, name := range transactionPhases {
		m.phaseDurations[name] = phases.WithLabelValues(name)
	}
	for _, name := range quotaNames {
		m.quotaRefusals.WithLabelValues(name) // so that it is 0 from the start
	}
	m.addLockMetrics(namespaces)
	m.addBatchMetrics()
	m.addResultMetrics()
	return m
}

// fastBuckets returns histogram bounds from 0.1 ms to 6.6 s, in seconds.
func fastBuckets() []float64 { return prometheus.ExponentialBuckets(100e-6, 2, 17) }

func newCounterVec(reg prometheus.Registerer, name, help string, labels ...string) *prometheus.CounterVec {
	return promauto.With(reg).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

func newHistogramVec(reg prometheus.Registerer, name, help string, bounds []float64, labels ...string) *prometheus.HistogramVec {
	return promauto.With(reg).NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: bounds}, labels)
}

// ObserveFsync records the duration of one durable write.
func (m *Metrics) ObserveFsync(took time.Duration) { m.fsyncDuration.Observe(took.Seconds()) }

// ApplyObserver returns a function that records the time in which a group applied a batch
// of entries. Keep the function for later batches: the lookup of its label is slow.
func (m *Metrics) ApplyObserver(group uint64) func(took time.Duration) {
	apply := m.applyDuration.WithLabelValues(groupLabel(group))
	return func(took time.Duration) { apply.Observe(took.Seconds()) }
}

// ObservePhase records the duration of one of transactionPhases. It panics for other names.
func (m *Metrics) ObservePhase(name string, took time.Duration) {
	m.phaseDurations[name].Observe(took.Seconds())
}

// CountDroppedLine counts one log line that was not written.
func (m *Metrics) CountDroppedLine() { m.droppedLines.Inc() }

// CountQuotaRefusal counts a refused request by the name of its quota, which is "" for those that
// nobody can set.
func (m *Metrics) CountQuotaRefusal(quota string) {
	m.quotaRefusals.WithLabelValues(cmp.Or(quota, "fixed")).Inc()
}

// CountKeyFetch counts an attempt to fetch the keys of a JWT issuer. Issuers are added while the node runs, so the
// first attempt creates the series of both results.
func (m *Metrics) CountKeyFetch(issuer string, succeeded bool) {
	successes, failures := m.keyFetches.WithLabelValues(issuer, "ok"), m.keyFetches.WithLabelValues(issuer, "failed")
	if succeeded {
		successes.Inc()
	} else {
		failures.Inc()
	}
}

// eagerActions are the last path segments of the routes whose latency is exported from the start. A nightly job may
// send only one such request a day, whereas keepalives recur.
var eagerActions = []string{"acquire", "release", "batch"}

// Route returns the collectors of one route. The handler of the route should keep them. Except for
// eagerActions, a route has no series before its first request, because most routes of a node are never used.
func (m *Metrics) Route(method, route string) *Route {
	r := &Route{
		responseCounters: m.responseCounters,
		requestCounters:  m.requestCounters.MustCurryWith(prometheus.Labels{"route": route, "method": method}),
		requestDuration:  sync.OnceValue(func() prometheus.Observer { return m.requestDurations.WithLabelValues(route, method) }),
	}
	if slices.Contains(eagerActions, path.Base(route)) {
		r.requestDuration()
	}
	return r
}

// Route counts and measures the requests of one route.
type Route struct {
	responseCounters *responseCounters
	requestCounters  *prometheus.CounterVec
	requestDuration  func() prometheus.Observer
	countersByStatus [maxStatus + 1]atomic.Pointer[prometheus.Counter]
}

// maxStatus is the highest HTTP status.
const maxStatus = 599

// ObserveRequest records an answered request. took is 0 if the request has waited for others:
// its duration then says nothing about the node. An invalid status counts as 0.
func (r *Route) ObserveRequest(status int, took time.Duration) {
	if took > 0 {
		r.requestDuration().Observe(took.Seconds())
	}
	if status < 0 || status > maxStatus {
		status = 0
	}
	r.responseCounters[status].Inc()
	c := r.countersByStatus[status].Load()
	if c == nil {
		resolved := r.requestCounters.WithLabelValues(strconv.Itoa(status))
		c = &resolved
		r.countersByStatus[status].Store(c) // concurrent calls store the same counter
	}
	(*c).Inc()
}
