// Package nodemetrics has the Prometheus collectors of a node that are not part of the public API. They keep the rules
// of package metrics, whose tests cover them. Call each function once for a registry. A source must not block.
package nodemetrics

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"lockd/api"
)

// AddTableUsage adds the usage of the tables that refuse new work when they are full. Followers report their groups
// too, so that an alert outlasts the leader.
func AddTableUsage(reg prometheus.Registerer, source func() []api.TableUsage) {
	desc := prometheus.NewDesc("lockd_table_usage_ratio",
		"Use of a table against its limit, from 0 to 1. At 1 it refuses new work. Each replica of a group "+
			"reports locks, keys and lanes. Each node reports memory, connections and waits, without a group.",
		[]string{"table", "group"}, nil)
	reg.MustRegister(scrapeCollector{desc, func(out chan<- prometheus.Metric) {
		for _, u := range source() {
			group := "" // for a table of the node; the system group has none
			if u.Group != 0 {
				group = strconv.FormatUint(u.Group, 10)
			}
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, u.Ratio, u.Table, group)
		}
	}})
}

// HoldSample is the oldest hold in a namespace of a group that this node leads.
type HoldSample struct {
	Group     uint64
	Namespace string        // "" for all that the operator has not named
	Age       time.Duration // 0 if no lock is held
}

// AddOldestHolds adds the age of the oldest holds.
func AddOldestHolds(reg prometheus.Registerer, source func() []HoldSample) {
	desc := prometheus.NewDesc("lockd_oldest_hold_seconds",
		"Time since the oldest grant that is still held, or 0. It notices a release within seconds. Leader only.",
		[]string{"group", "namespace"}, nil)
	reg.MustRegister(scrapeCollector{desc, func(out chan<- prometheus.Metric) {
		for _, s := range source() {
			group := strconv.FormatUint(s.Group, 10)
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, s.Age.Seconds(), group, s.Namespace)
		}
	}})
}

// AddShedCounts adds the numbers of operations that were refused because of overload, by kind.
func AddShedCounts(reg prometheus.Registerer, source func() map[string]uint64) {
	desc := prometheus.NewDesc("lockd_overload_refusals_total",
		"Acquires, new leases and pages of lists that this node has refused because their queue was too old.",
		[]string{"kind"}, nil)
	reg.MustRegister(scrapeCollector{desc, func(out chan<- prometheus.Metric) {
		for kind, count := range source() {
			out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(count), kind)
		}
	}})
}

// scrapeCollector reads the values of one metric at scrape time.
type scrapeCollector struct {
	desc    *prometheus.Desc
	collect func(out chan<- prometheus.Metric)
}

func (c scrapeCollector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }
func (c scrapeCollector) Collect(out chan<- prometheus.Metric) { c.collect(out) }
