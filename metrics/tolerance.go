package metrics

import "github.com/prometheus/client_golang/prometheus"

// VoterSample describes the voters of a group that this node leads.
type VoterSample struct {
	Group    uint64
	Voters   int
	Possible int // with the nodes and the replication factor of the cluster
}

// AddTolerance adds how many nodes may fail, and the voters of the groups. The former has no series while ok is false.
// The functions must not block. Call AddTolerance once.
func (m *Metrics) AddTolerance(tolerated func() (failures int, ok bool), voters func() []VoterSample) {
	m.registerer.MustRegister(scrapeCollector(func(out chan<- prometheus.Metric) {
		if failures, ok := tolerated(); ok {
			sampleWriter{out, nil}.gauge("lockd_tolerated_failures",
				"Further nodes that may fail, as in this node's cluster status. "+
					"Negative if a group has no majority. Up to about 6 s old.", float64(failures))
		}
		for _, s := range voters() {
			w := sampleWriter{out, prometheus.Labels{"group": groupLabel(s.Group)}}
			w.gauge("lockd_group_voters", "Replicas that vote, whether they are up or not. Leader only.",
				float64(s.Voters))
			w.gauge("lockd_group_possible_voters",
				"Voters that the replication factor and the undrained nodes allow. Leader only.", float64(s.Possible))
		}
	}))
}
