package client

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"lockd/internal/holding"
)

// lockScope lies between the context of a call and that of its Lock. Calls with the Lock's context find it, and name
// its lease when they wait, so that the cluster can report deadlocks. They may also borrow from its Lock.
type lockScope struct {
	context.Context
	lock    *Lock
	leaseID string // "" if all names are borrowed, so that the enclosing scopes have their leases
}

type lockScopeKey struct{}

// Value implements context.Context.
func (s *lockScope) Value(key any) any {
	if key == (lockScopeKey{}) {
		return s
	}
	return s.Context.Value(key)
}

// scopeOf returns the scope of the innermost lock that encloses a call with ctx, or nil.
func scopeOf(ctx context.Context) *lockScope {
	scope, _ := ctx.Value(lockScopeKey{}).(*lockScope)
	return scope
}

// heldLeasesHeader names the innermost leases that a call with ctx holds. It returns nil if there are none.
func heldLeasesHeader(ctx context.Context) http.Header {
	var ids []string
	for scope := scopeOf(ctx); scope != nil && len(ids) < holding.MaxLeases; scope = scopeOf(scope.Context) {
		if !scope.lock.isBorrower || scope.lock.rest != nil {
			ids = append(ids, scope.leaseID)
		}
	}
	for _, id := range slices.Backward(holding.Inherited(ctx)) {
		ids = append(ids, id)
	}
	if len(ids) == 0 {
		return nil
	}
	return http.Header{holding.Header: {strings.Join(ids[:min(len(ids), holding.MaxLeases)], ",")}}
}
