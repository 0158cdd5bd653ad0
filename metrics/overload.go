package metrics

import "github.com/prometheus/client_golang/prometheus"

// AddShedCounts adds the numbers of operations that were refused because of overload, by kind. They are read at scrape
// time. Call it once.
func (m *Metrics) AddShedCounts(counts func() map[string]uint64) {
	m.registerer.MustRegister(scrapeCollector(func(out chan<- prometheus.Metric) {
		for kind, count := range counts() {
			sampleWriter{out, prometheus.Labels{"kind": kind}}.counter("lockd_overload_refusals_total",
				"Acquires, new leases and pages of lists that this node has refused because their queue was too old, "+
					"by kind: acquire, lease or list.", count)
		}
	}))
}
