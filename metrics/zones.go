package metrics

import "github.com/prometheus/client_golang/prometheus"

// ZoneSample says whether a group that this node leads would lose its majority with a zone.
type ZoneSample struct {
	Zone       string
	IsCritical bool
}

// AddZones adds a series for each zone of the cluster, so that an alert can also count the zones. source must not
// block. Call AddZones once.
func (m *Metrics) AddZones(source func() []ZoneSample) {
	m.registerer.MustRegister(scrapeCollector(func(out chan<- prometheus.Metric) {
		for _, s := range source() {
			w := sampleWriter{out, prometheus.Labels{"zone": s.Zone}}
			w.gauge("lockd_zone_critical",
				"1 if a group that this node leads would have no majority without the zone, else 0. "+
					"Voters that are no spares count as failed. Take the maximum over all nodes.",
				boolToFloat(s.IsCritical))
		}
	}))
}
