package client

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"lockd/internal/holding"
)

// lockScope lies between the context of a call and that of its Lock. Calls with the Lock's context find it, and name
// its lease when they wait, so that the cluster can report deadlocks.
type lockScope struct {
	context.Context
	leaseID string
}

type lockScopeKey struct{}

// Value implements context.Context.
func (s *lockScope) Value(key any) any {
	if key == (lockScopeKey{}) {
		return s
	}
	return s.Context.Value(key)
}

// heldLeasesHeader names the innermost leases that a call with ctx holds. It returns nil if there are none.
func heldLeasesHeader(ctx context.Context) http.Header {
	var ids []string
	for outer := ctx; len(ids) < holding.MaxLeases; {
		scope, ok := outer.Value(lockScopeKey{}).(*lockScope)
		if !ok {
			break
		}
		ids, outer = append(ids, scope.leaseID), scope.Context
	}
	for _, id := range slices.Backward(holding.Inherited(ctx)) {
		ids = append(ids, id)
	}
	if len(ids) == 0 {
		return nil
	}
	return http.Header{holding.Header: {strings.Join(ids[:min(len(ids), holding.MaxLeases)], ",")}}
}
