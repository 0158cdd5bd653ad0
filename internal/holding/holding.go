// Package holding has what clients and nodes share about the leases that the caller of a waiting acquire holds.
//
// Clients use one lease for each acquire, so a job that holds one lock and waits for another appears as two unrelated
// leases. The acquire therefore names the held ones. They serve only the report of deadlocks.
package holding

import "context"

// Header has the ids of the leases, separated by commas. It is no member of the body, which must be the same in all
// retries.
const Header = "Lockd-Holding"

// MaxLeases is the most that one request may name.
const MaxLeases = 16

type inheritedKey struct{}

// WithInherited returns a context whose acquires name leases that a parent process holds, the outermost first.
func WithInherited(ctx context.Context, ids []string) context.Context {
	return context.WithValue(ctx, inheritedKey{}, ids)
}

// Inherited returns the ids of WithInherited.
func Inherited(ctx context.Context) []string {
	ids, _ := ctx.Value(inheritedKey{}).([]string)
	return ids
}
