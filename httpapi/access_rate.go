package httpapi

import (
	"context"
	"net/http"
	"sync"
	"time"

	"lockd/internal/overload"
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

// chargeRateOrDefer is chargeRate, but leaves the refusal of an acquire with a key to limitNewWaits. That may be a
// further request of a queued wait, which would lose its place (R47).
func (rc *requestContext) chargeRateOrDefer(rt *route, r *http.Request) error {
	if rt.countedAs != asAcquire || len(r.Header[idempotencyHeader]) == 0 {
		return rc.chargeRate(r)
	}
	rc.rateRefusal = rc.server.guard.TryRequest(&rc.caller.Caller)
	return nil
}

// limitNewWaits applies a deferred refusal to an acquire. It returns the request with which a wait is refused unless its
// group knows it.
func (rc *requestContext) limitNewWaits(r *http.Request, wait time.Duration) (*http.Request, error) {
	if rc.rateRefusal == nil {
		return r, nil
	}
	if g := rc.server.guard; wait == 0 || !g.AllowRetry(&rc.caller.Caller, r.Header[idempotencyHeader][0]) {
		return nil, g.NoteRefusal(rc.rateRefusal)
	}
	return r.WithContext(overload.RefuseNewWork(r.Context(), rc.rateRefusal)), nil
}

// chargeRate counts a request against the rate of its caller, and returns an error if it exceeds the quota.
func (rc *requestContext) chargeRate(r *http.Request) error {
	visit, isOfPage := r.Context().Value(visitChargeKey{}).(*visitCharge)
	if !isOfPage {
		return rc.server.guard.CountRequest(&rc.caller.Caller)
	}
	visit.once.Do(func() { visit.err = rc.server.guard.CountRequest(&rc.caller.Caller) })
	return visit.err
}
