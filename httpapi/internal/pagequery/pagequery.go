// Package pagequery lets a web page search in ways that the REST API does not offer.
//
// Programs end leases by what a search finds, so the API's parameters match exactly. People need looser matches. The
// page adds Options to the context of its request, and the handler authorizes and filters as always.
package pagequery

import "context"

// Options change what a list of leases or locks selects.
type Options struct {
	// IgnoreCase makes the parameters owner and contains match in any case. As in the list of jobs, contains is then
	// a part of "namespace/lock".
	IgnoreCase bool
	// DayLeasesOnly selects the leases whose TTL is exactly a day.
	DayLeasesOnly bool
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
