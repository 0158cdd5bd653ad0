package sharding

import (
	"context"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// errTTLNotCounted is returned for an operation that was not sent. That the bound may have been raised does not
// concern the client.
var errTTLNotCounted = &api.UnavailableError{
	RetryAfter: time.Second, Reason: "the system group has not recorded that a TTL or lock-delay can be so long",
}

// ExecuteBatch implements the Service of the REST API.
func (r *Router) ExecuteBatch(ctx context.Context, cmd *leasepb.Command) ([]lease.BatchResult, error) {
	r.turnstile.Enter()
	defer r.turnstile.Leave()
	if _, err := r.awaitFormat(ctx); err != nil {
		return nil, err
	}
	b, err := r.core.NewBatch(cmd)
	if err != nil {
		return nil, err
	}
	r.ensureBatchTTLBound(ctx, b, cmd.GetBatch())
	return r.core.RunBatch(ctx, b), nil
}

// ensureBatchTTLBound is ensureTTLBound for a batch. If the bound cannot be raised, the operations within it still
// continue.
func (r *Router) ensureBatchTTLBound(ctx context.Context, b *routing.Batch, batch *leasepb.Batch) {
	var longest time.Duration
	for _, op := range batch.Operations {
		longest = max(longest, operationTTL(batch, op))
	}
	if r.ensureTTLBound(ctx, longest) == nil {
		return
	}
	for i, op := range batch.Operations {
		if !r.isWithinTTLBound(operationTTL(batch, op)) {
			b.Withhold(i, errTTLNotCounted)
		}
	}
}

// operationTTL is newTTL for an operation of a batch.
func operationTTL(batch *leasepb.Batch, op *leasepb.BatchOperation) time.Duration {
	switch {
	case op.NodeRefusal != leasepb.NodeRefusal_NODE_REFUSAL_NONE:
		return 0
	case op.IsRelease:
		return time.Duration(op.LockDelayMs) * time.Millisecond
	}
	return countedTTL(batch.NewLease.GetTtlMs(), batch.NewLease.GetLockDelayMs())
}
