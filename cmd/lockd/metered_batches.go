package main

import (
	"context"
	"errors"

	"lockd/httpapi"
	"lockd/httpapi/guard"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// meteredBatchService adds batches to a meteredService. It counts each operation as the same command would count.
type meteredBatchService struct {
	meteredService
	batches httpapi.BatchService
}

// ExecuteBatch implements httpapi.BatchService.
func (m meteredBatchService) ExecuteBatch(ctx context.Context, cmd *leasepb.Command) ([]lease.BatchResult, error) {
	ops := cmd.GetBatch().GetOperations()
	// ExecuteBatch takes ownership of cmd. Releases stay "": their group's leader counts them.
	acquiredIn := make([]string, len(ops))
	for i, op := range ops {
		if !op.IsRelease {
			acquiredIn[i] = op.Namespace
		}
	}
	results, err := m.batches.ExecuteBatch(ctx, cmd)
	if errors.Is(err, lease.ErrNotBatchable) {
		return nil, err
	}
	m.metrics.ObserveBatch(len(acquiredIn))
	for i, namespace := range acquiredIn {
		result := lease.BatchResult{Err: err}
		if err == nil {
			result = results[i]
		}
		// On the other routes, a node's refusal never reaches the Service. What is not batchable counts there.
		isRefusedByNode := result.Outcome.GetNodeRefusal() != leasepb.NodeRefusal_NODE_REFUSAL_NONE
		if isRefusedByNode || errors.Is(result.Err, lease.ErrNotBatchable) {
			continue
		}
		if namespace != "" {
			m.metrics.ObserveAcquire(namespace, acquireOutcome(ctx, result.Err), 0)
		}
		if errors.Is(result.Err, lease.ErrQuotaExceeded) {
			m.metrics.CountQuotaRefusal(string(guard.QuotaOf(result.Err)))
		}
	}
	return results, err
}
