package metrics

// requestResults are the values of the label result that acquires and renewals have in common.
var requestResults = []string{"rejected", "denied", "throttled", "full", "overloaded", "unavailable", "unknown"}

// requestResultsHelp explains requestResults. It completes the help texts of both counters.
const requestResultsHelp = "rejected (malformed, unknown lease or wrong mode), " +
	"denied (unknown caller, missing rule or wrong cluster), throttled (the caller's own quota), " +
	"full (a limit of a group or node), overloaded, unavailable (not done) or unknown (possibly done)."

// resultCounters count requests as their clients see them, whichever layer of a node has refused them.
type resultCounters map[string]func(float64) // by result; never changed

func (m *Metrics) addResultMetrics() {
	m.acquireResults = m.newResultCounters("lockd_acquire_results_total",
		"Acquire requests by their result for the client, whichever layer has refused them: granted, "+
			"held (by others), cancelled (given up, superseded or ended by an operator), "+requestResultsHelp+
			" It counts requests, not calls: a client that waits sends several, so even a wait that succeeds can add "+
			"several to held. Each grant counts once. "+
			"lockd_acquires_total omits what is malformed, forbidden or beyond the caller's rate, and counts a "+
			"replayed grant again.",
		"granted", "held", "cancelled")
	m.renewalResults = m.newResultCounters("lockd_renewal_results_total",
		"Lease renewals by their result for the client, whichever layer has refused them: renewed, "+
			"not_found (the lease has ended), "+requestResultsHelp,
		"renewed", "not_found")
}

func (m *Metrics) newResultCounters(name, help string, ownResults ...string) resultCounters {
	counters, vector := make(resultCounters), newCounterVec(m.registerer, name, help, "result")
	for _, result := range append(ownResults, requestResults...) {
		counters[result] = vector.WithLabelValues(result).Add
	}
	return counters
}

// CountResults counts n acquires or, with isRenewal, n renewals. It panics for a result that they cannot have.
func (m *Metrics) CountResults(isRenewal bool, result string, n int) {
	counters := m.acquireResults
	if isRenewal {
		counters = m.renewalResults
	}
	counters[result](float64(n))
}
