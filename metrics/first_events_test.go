package metrics

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// countsOf returns the value of each counter and the count of each histogram, by name and label values.
func countsOf(t *testing.T, reg *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	counts := make(map[string]float64)
	for _, family := range families {
		for _, m := range family.Metric {
			name := family.GetName()
			for _, label := range m.Label {
				name += " " + label.GetValue()
			}
			counts[name] = m.GetCounter().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	return counts
}

// rate() sees an event only if the previous scrape already had its series.
func TestSeriesExistBeforeTheirFirstEvent(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	m := New(reg, "jobs")
	acquire := m.Route("POST", "/v1/multilock/acquire")
	m.CountKeyFetch("github", true)
	before := countsOf(t, reg)

	for status := range maxStatus + 2 {
		acquire.ObserveRequest(status, time.Millisecond)
	}
	m.CountKeyFetch("github", false)
	m.CountBatchFailure("acquire", "unavailable")
	m.CountBatchFailure("release", "not_holder")
	m.CountBatchFailure("locate", "forbidden")
	m.CountBatchFailure("", "invalid_request")
	m.CountQuotaRefusal("")
	m.CountAcquire("jobs", AcquireUnknown)
	m.ObserveGrant("jobs", 0)
	m.ObserveRelease("deploy", ReleasedByForce, time.Second)
	m.CountKeepalive(KeepaliveUnknown)
	m.CountResults(false, "full", 1)

	after := countsOf(t, reg)
	for series := range after {
		if _, existed := before[series]; !existed && !strings.HasPrefix(series, "lockd_http_requests_total ") {
			t.Errorf("%s begins with its first event", series)
		}
	}
	for series, want := range map[string]float64{
		"lockd_http_responses_total 400":               1,
		"lockd_http_responses_total other":             float64(maxStatus + 2 - len(knownStatuses)),
		"lockd_issuer_key_fetches_total github ok":     1,
		"lockd_issuer_key_fetches_total github failed": 1,
	} {
		if after[series] != want {
			t.Errorf("%s is %v, want %v", series, after[series], want)
		}
	}
}
