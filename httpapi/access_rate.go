package httpapi

import (
	"context"
	"net/http"
	"sync"
)

// visitCharge is the one charge to the caller's rate for all requests that a web page sends to the API. A page can
// need more of them than the rate allows in a second, and would then never load.
type visitCharge struct {
	once sync.Once
	err  error
}

type visitChargeKey struct{}

// withOneCharge returns the request for a web page, whose context the page passes on to its own requests.
func withOneCharge(r *http.Request) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), visitChargeKey{}, new(visitCharge)))
}

// chargeRate counts a request against the rate of its caller, and returns an error if it exceeds the quota.
func (x *requestContext) chargeRate(r *http.Request) error {
	visit, isOfPage := r.Context().Value(visitChargeKey{}).(*visitCharge)
	if !isOfPage {
		return x.server.guard.CountRequest(&x.caller.Caller)
	}
	visit.once.Do(func() { visit.err = x.server.guard.CountRequest(&x.caller.Caller) })
	return visit.err
}
