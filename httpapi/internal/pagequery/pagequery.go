// Package pagequery has all that a web page may ask of the REST API beyond its public parameters.
//
// The pages call the API through an http.Handler, so they add Options to the context of a request. The handler
// authorizes and filters as always.
package pagequery

import (
	"context"

	"lockd/httpapi/internal/waitscan"
)

// Options change what a request does.
type Options struct {
	// IgnoreCase makes the parameters owner and contains match in any case. As in the list of jobs, contains is then
	// a part of "namespace/lock". The API itself matches exactly, because programs end leases by what they find.
	IgnoreCase bool
	// DayLeasesOnly selects the leases whose TTL is exactly a day.
	DayLeasesOnly bool
	// Waits, if set, is filled in by GET /v1/waits, with more waits than a response may have.
	Waits *waitscan.Result
	// LastToken, if set, makes a forced release spare all later grants. A page that ends a lock-delay has checked that
	// the lock has no holder, but one may arrive before the release does, and would lose the lock without a delay.
	LastToken *uint64
}

// TokenBound returns LastToken for a command, in which 0 stands for all holders.
func (o Options) TokenBound() uint64 {
	if o.LastToken == nil {
		return 0
	}
	return max(*o.LastToken, 1)
}

type optionsKey struct{}

// With applies options to the requests that have the returned context.
func With(ctx context.Context, options Options) context.Context {
	return context.WithValue(ctx, optionsKey{}, options)
}

// Of returns the Options of With, or else the zero value.
func Of(ctx context.Context) Options {
	options, _ := ctx.Value(optionsKey{}).(Options)
	return options
}
