package metrics

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
)

// knownStatuses are the HTTP statuses that a node responds with. 499 stands for a client that has disconnected.
var knownStatuses = []int{200, 201, 202, 204, 302, 400, 401, 403, 404, 405, 409, 413, 421, 422, 429, 499, 500, 503, 504}

// responseCounters count the responses of all routes together, by status. Unlike the counters of each route, they are
// few enough to be exported from the start. No element is nil.
type responseCounters [maxStatus + 1]prometheus.Counter

func newResponseCounters(reg prometheus.Registerer) *responseCounters {
	vector := newCounterVec(reg, "lockd_http_responses_total",
		"REST and Consul responses of all routes, by status code, or other for an unusual one. "+
			"499 means that the client disconnected first.", "code")
	counters, other := new(responseCounters), vector.WithLabelValues("other")
	for status := range counters {
		counters[status] = other
	}
	for _, status := range knownStatuses {
		counters[status] = vector.WithLabelValues(strconv.Itoa(status))
	}
	return counters
}
