package httpapi

import (
	"strconv"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"lockd/metrics"
)

// Package metrics has its own list of statuses. The dashboard would show one that it lacks as "other".
func TestEveryErrorStatusHasASeriesFromTheStart(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	metrics.New(reg)
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	isExported := make(map[string]bool)
	for _, family := range families {
		if family.GetName() != "lockd_http_responses_total" {
			continue
		}
		for _, series := range family.Metric {
			isExported[series.Label[0].GetValue()] = true
		}
	}
	for _, p := range problemMappings {
		if !isExported[strconv.Itoa(p.statusCode)] {
			t.Errorf("status %d of %s has no series", p.statusCode, p.code)
		}
	}
}
