package main

import (
	"context"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"lockd/httpapi"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/metrics"
)

// granting is a Service whose ExecuteCommand succeeds with a fixed result.
type granting struct {
	httpapi.Service
	result *leasepb.Result
}

func (g granting) ExecuteCommand(context.Context, *leasepb.Command) (*leasepb.Result, error) {
	return g.result, nil
}

func TestEveryGrantHasOneWait(t *testing.T) {
	acquire := &leasepb.Acquire{Locks: []*leasepb.LockRequest{{Namespace: "jobs"}}}
	batchOf := func(result lease.BatchResult) httpapi.Service {
		return answeringBatches{results: []lease.BatchResult{{}, result}} // the first is a release
	}
	for name, c := range map[string]struct {
		service httpapi.Service
		count   uint64
		seconds float64
	}{
		"a free lock":          {granting{result: &leasepb.Result{}}, 1, 0},
		"a wait":               {granting{result: &leasepb.Result{WaitedMs: 2000, QueuedMs: new(int64(2000))}}, 1, 2},
		"a long wait":          {granting{result: &leasepb.Result{Repeated: true, WaitedMs: 2000, QueuedMs: new(int64(90_000))}}, 1, 90},
		"a retry":              {granting{result: &leasepb.Result{Repeated: true, WaitedMs: 2000}}, 0, 0},
		"a refusal":            {answering{err: &lease.LockHeldError{}}, 0, 0},
		"a grant in a batch":   {batchOf(lease.BatchResult{Outcome: &leasepb.BatchOutcome{Token: 1}}), 1, 0},
		"a retry of a batch":   {batchOf(lease.BatchResult{Outcome: &leasepb.BatchOutcome{Token: 1, Repeated: true}}), 0, 0},
		"a refusal in a batch": {batchOf(lease.BatchResult{Err: &lease.LockHeldError{}}), 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			reg := prometheus.NewPedanticRegistry()
			metered := meteredService{Service: c.service, metrics: metrics.New(reg)}
			var err error
			if _, isBatch := c.service.(answeringBatches); isBatch {
				ops := []*leasepb.BatchOperation{{Namespace: "jobs", IsRelease: true}, {Namespace: "jobs"}}
				_, err = metered.ExecuteBatch(t.Context(), &leasepb.Command{Op: &leasepb.Command_Batch{Batch: &leasepb.Batch{Operations: ops}}})
			} else {
				_, err = metered.ExecuteCommand(t.Context(), &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: acquire}})
			}
			if _, isRefusal := c.service.(answering); isRefusal != (err != nil) {
				t.Fatalf("err = %v", err)
			}
			if count, seconds := observedWaits(t, reg); count != c.count || seconds != c.seconds {
				t.Errorf("%d waits of %v s, want %d of %v s", count, seconds, c.count, c.seconds)
			}
		})
	}
}

func observedWaits(t *testing.T, reg *prometheus.Registry) (count uint64, seconds float64) {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		if family.GetName() == "lockd_acquire_wait_duration_seconds" {
			waits := family.Metric[0].Histogram
			return waits.GetSampleCount(), waits.GetSampleSum()
		}
	}
	t.Fatal("there is no histogram of waits")
	return 0, 0
}
