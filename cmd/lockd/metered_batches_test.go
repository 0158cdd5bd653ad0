package main

import (
	"context"
	"errors"
	"maps"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"lockd/api"
	"lockd/httpapi"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/metrics"
)

// answeringBatches is a BatchService with fixed results. It clears the command, which it owns.
type answeringBatches struct {
	httpapi.Service
	results []lease.BatchResult
	err     error
}

func (a answeringBatches) ExecuteBatch(_ context.Context, cmd *leasepb.Command) ([]lease.BatchResult, error) {
	for _, op := range cmd.GetBatch().Operations {
		op.Reset()
	}
	return a.results, a.err
}

func TestBatchesAreCountedByOperation(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	metered := meteredService{metrics: metrics.New(reg)}
	// The first operation is a release.
	execute := func(operations int, answer answeringBatches) {
		batch := new(leasepb.Batch)
		for i := range operations {
			batch.Operations = append(batch.Operations, &leasepb.BatchOperation{Namespace: "jobs", IsRelease: i == 0})
		}
		cmd := &leasepb.Command{Op: &leasepb.Command_Batch{Batch: batch}}
		metered.Service = answer
		results, err := metered.ExecuteBatch(t.Context(), cmd)
		if len(results) != len(answer.results) || !errors.Is(err, answer.err) {
			t.Errorf("got %v, %v, want %v", results, err, answer)
		}
	}
	execute(8, answeringBatches{results: []lease.BatchResult{
		{}, {}, {}, {Err: &lease.LockHeldError{}}, {Err: api.ErrOutcomeUnknown}, {Err: lease.ErrGroupFull},
		{Err: lease.ErrNotBatchable},
		{Err: lease.ErrRefused, Outcome: &leasepb.BatchOutcome{NodeRefusal: leasepb.NodeRefusal_NODE_REFUSAL_RATE}},
	}})
	execute(4, answeringBatches{err: &api.UnavailableError{}})
	execute(5, answeringBatches{err: lease.ErrNotBatchable})

	metered.metrics.CountBatchFailure("acquire", "forbidden")

	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := make(map[string]float64)
	for _, family := range families {
		for _, m := range family.Metric {
			name := family.GetName()
			for _, label := range m.Label {
				name += " " + label.GetValue()
			}
			if value := m.GetCounter().GetValue() + m.GetHistogram().GetSampleSum(); value > 0 {
				got[name] = value
			}
		}
	}
	want := map[string]float64{
		"lockd_acquires_total  granted": 2, "lockd_acquires_total  held": 1, "lockd_acquires_total  unknown": 1,
		"lockd_acquires_total  refused": 1, "lockd_acquires_total  unavailable": 3,
		"lockd_quota_refusals_total group_bytes": 1, "lockd_batch_operations": 12,
		"lockd_batch_failures_total forbidden acquire": 1,
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
