package httpapi

import (
	"context"
	"slices"

	"lockd/internal/access"
)

// locateNamespaces gives the locates of a batch their results. They come from this node's ring, so they neither wait
// for a group nor leave a record in a lane.
//
// Together they count as one request of the caller's rate. They cost no log entry, and a client that paid for each
// would use up its rate before the acquires for which it has sent them.
func (rc *requestContext) locateNamespaces(ctx context.Context, ops batchOperations) error {
	isLocate := func(op batchOperation) bool { return op.kind == batchLocate && op.err == nil }
	if !slices.ContainsFunc(ops, isLocate) {
		return nil
	}
	_, rateErr := rc.server.guard.CountRequests(&rc.caller.Caller, 1)
	for i := range ops {
		op := &ops[i]
		if !isLocate(*op) {
			continue
		}
		op.err = rateErr
		if op.err == nil {
			op.err = rc.caller.AuthorizeSome(access.Read, string(op.Namespace))
		}
		if op.err != nil {
			continue
		}
		location, err := rc.server.service.LocateNamespace(ctx, string(op.Namespace))
		if err != nil {
			return err
		}
		op.group = location.Group
	}
	return nil
}
