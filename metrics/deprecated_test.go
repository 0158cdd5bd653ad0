package metrics

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

func TestDeprecatedMetricsOfGroups(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	New(reg).AddGroupMetrics(func() []GroupSample {
		return []GroupSample{
			{Group: 1, IsLeading: true, State: DataGroupSample{ExpiryCount: 3, StatusQueries: 4, OldestIntent: time.Minute}},
			{Group: 2, State: DataGroupSample{ExpiryCount: 5, StatusQueries: 6, OldestIntent: time.Second}},
		}
	})
	want := `
# HELP lockd_expirations_total Deprecated: use lockd_releases_total{reason="expired"}.
# TYPE lockd_expirations_total counter
lockd_expirations_total{group="1"} 3
lockd_expirations_total{group="2"} 5
# HELP lockd_intent_oldest_seconds Deprecated: use lockd_oldest_intent_seconds.
# TYPE lockd_intent_oldest_seconds gauge
lockd_intent_oldest_seconds{group="1"} 60
# HELP lockd_transaction_inquiries_total Deprecated: use lockd_transaction_status_queries_total.
# TYPE lockd_transaction_inquiries_total counter
lockd_transaction_inquiries_total{group="1"} 4
lockd_transaction_inquiries_total{group="2"} 6
`
	err := testutil.GatherAndCompare(reg, strings.NewReader(want),
		"lockd_expirations_total", "lockd_intent_oldest_seconds", "lockd_transaction_inquiries_total")
	if err != nil {
		t.Error(err)
	}
}

func TestDeprecatedPhaseDurations(t *testing.T) {
	families, err := everything(t).Gather()
	if err != nil {
		t.Fatal(err)
	}
	counts := make(map[string]uint64)
	for _, family := range families {
		if family.GetName() != "lockd_transaction_phase_seconds" {
			continue
		}
		for _, m := range family.Metric {
			counts[m.Label[0].GetName()+"="+m.Label[0].GetValue()] = m.Histogram.GetSampleCount()
			if b := m.Histogram.Bucket; len(b) != 17 || b[0].GetUpperBound() != 0.0001 || b[1].GetUpperBound() != 0.0002 {
				t.Errorf("the buckets are %v", b)
			}
		}
	}
	if want := map[string]uint64{"phase=prepare": 1, "phase=decide": 0, "phase=finish": 0}; !maps.Equal(counts, want) {
		t.Errorf("the counts are %v, want %v", counts, want)
	}
}
