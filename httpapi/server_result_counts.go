package httpapi

import (
	"context"
	"errors"
	"net/http"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/lease"
)

// Acquires and renewals are counted here, outside all checks, because a client suffers alike whichever refuses it.

// countedAs says what the requests of a route count as.
type countedAs uint8

const (
	notCounted countedAs = iota
	asAcquire
	asRenewal
)

// countRequest counts a request that has ended with err, unless its handler has counted it.
func (rc *requestContext) countRequest(r *http.Request, err error) {
	rt := rc.matchedRoute
	if rt == nil && err != nil { // it was refused even before that
		rt, _ = rc.server.findRoute(r)
	}
	if rt == nil || rt.countedAs == notCounted || rc.uncounted == 0 || isWithdrawal(r) {
		return
	}
	switch hasLeftDuringResponse := err != nil && rc.statusCode != 0; {
	case hasLeftDuringResponse && rt.countedAs == asRenewal:
		err = nil // another node may have been faster
	case hasLeftDuringResponse:
		err = context.Canceled
	}
	rc.server.countResults(rt.countedAs, err, rc.uncounted)
}

// countResults counts n acquires or renewals that have ended with err.
func (s *Server) countResults(kind countedAs, err error, n int) {
	if s.cfg.CountResults != nil {
		s.cfg.CountResults(kind == asRenewal, ResultOf(kind == asRenewal, err), n)
	}
}

// ResultOf returns the label "result" with which the metrics count an acquire or, with isRenewal, a renewal that has
// ended with err, which may be nil. Alerts depend on these values, so all APIs of a node use them.
func ResultOf(isRenewal bool, err error) string {
	switch {
	case isRenewal && (err == nil || errors.Is(err, lease.ErrNotHolder)): // locks are checked after the renewal
		return "renewed"
	case err == nil:
		return "granted"
	case isRenewal && errors.Is(err, lease.ErrLeaseNotFound):
		return "not_found"
	}
	result := resultOfFailure(err)
	if isRenewal && (result == "held" || result == "cancelled") {
		return "unknown"
	}
	return result
}

func resultOfFailure(err error) string {
	switch api.ProblemCode(ProblemCode(err)) {
	case api.LockHeld:
		if hasTimedOut(err) {
			return "held"
		}
		return "cancelled"
	case api.Withdrawn, api.Superseded:
		return "cancelled"
	case api.LeaseNotFound:
		if errors.Is(err, lease.ErrForcedEnd) {
			return "cancelled"
		}
	case "unauthenticated", "forbidden", api.WrongCluster:
		return "denied"
	case api.QuotaExceeded:
		isOfCaller := matchesType[*guard.QuotaError](err) || errors.Is(err, errBatchRate)
		if isOfCaller || errors.Is(err, lease.ErrTooManyLeases) || errors.Is(err, lease.ErrLeaseLimit) {
			return "throttled"
		}
		return "full" // a table that all callers share has no room
	case api.Unavailable:
		if errors.Is(err, guard.ErrTooManyWaits) || matchesType[jobWaitsForKeys](err) {
			return "full"
		}
		if e, ok := errors.AsType[*api.UnavailableError](err); ok && e.Overloaded {
			return "overloaded"
		}
		return "unavailable"
	case api.OutcomeUnknown, api.Internal:
		if errors.Is(err, context.Canceled) {
			return "cancelled"
		}
		return "unknown"
	}
	return "rejected" // the request is at fault
}

// countFailedRenewal counts one lease of a keepalive for several. The others count with the request.
func (rc *requestContext) countFailedRenewal(err error) {
	rc.uncounted--
	rc.server.countResults(asRenewal, err, 1)
}

// countAcquires counts the acquires of a batch that has results.
func (rc *requestContext) countAcquires(ops batchOperations) {
	rc.uncounted = 0
	granted := 0
	for i := range ops {
		switch op := &ops[i]; {
		case op.kind != batchAcquire, errors.Is(op.err, lease.ErrNotBatchable):
		case op.err != nil:
			rc.server.countResults(asAcquire, op.err, 1)
		case !op.outcome.Repeated:
			granted++
		}
	}
	rc.server.countResults(asAcquire, nil, granted)
}

func (ops batchOperations) acquireCount() (count int) {
	for i := range ops {
		if ops[i].kind == batchAcquire {
			count++
		}
	}
	return count
}
