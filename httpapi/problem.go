package httpapi

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/consensus/founding"
	"lockd/httpapi/guard"
	"lockd/httpapi/source"
	"lockd/lease"
)

type problemMapping struct {
	matchesError func(error) bool
	statusCode   int
	code         string
	title        string
}

// problemMappings is the only table from errors to responses. The first match counts.
var problemMappings = []problemMapping{
	{matchesType[*lease.LockHeldError], http.StatusConflict, "lock_held", "The lock is held"},
	{matchesTarget(lease.ErrLeaseNotFound), http.StatusNotFound, "lease_not_found", "No such lease"},
	{matchesTarget(lease.ErrNotHolder), http.StatusConflict, "not_holder", "The lease does not hold the lock"},
	{matchesTarget(lease.ErrModeConflict), http.StatusConflict, "mode_conflict", "The lock is held or limited in another way"},
	{matchesTarget(lease.ErrWithdrawn), http.StatusConflict, string(api.Withdrawn), "The acquire was withdrawn"},
	{matchesType[*lease.SupersededError], http.StatusConflict, string(api.Superseded), "The acquire was superseded"},
	{matchesTarget(lease.ErrNotBatchable), http.StatusConflict, string(api.NotBatchable), "Not possible in a batch"},
	{matchesTarget(lease.ErrStaleSequence), http.StatusConflict, string(api.StaleSequence), "The lane has a later batch"},
	{matchesTarget(lease.ErrQuotaExceeded), http.StatusTooManyRequests, "quota_exceeded", "A quota is used up"},
	{matchesTarget(lease.ErrIdempotencyMismatch), http.StatusUnprocessableEntity, "idempotency_mismatch", "The key was used for another request"},
	{matchesRefusal(api.WouldLoseQuorum), http.StatusConflict, string(api.WouldLoseQuorum), "A group would lose its quorum"},
	{matchesRefusal(api.WouldLoseLocks), http.StatusConflict, string(api.WouldLoseLocks), "Holders could lose locks"},
	{matchesRefusal(api.TooFewNodes), http.StatusConflict, string(api.TooFewNodes), "There are too few nodes"},
	{matchesRefusal(api.LastGroup), http.StatusConflict, string(api.LastGroup), "It is the last data group"},
	{matchesRefusal(api.ChangeConflict), http.StatusConflict, string(api.ChangeConflict), "Another change stands in the way"},
	{matchesRefusal(api.NotCancellable), http.StatusConflict, string(api.NotCancellable), "The change cannot be cancelled"},
	{matchesRefusal(api.CannotLead), http.StatusConflict, string(api.CannotLead), "The node cannot lead the group"},
	{matchesRefusal(api.StillUp), http.StatusConflict, string(api.StillUp), "The group or a lost node is up"},
	{matchesType[*api.UnavailableError], http.StatusServiceUnavailable, string(api.Unavailable), "Not available now"},
	{matchesTarget(lease.ErrReserved), http.StatusServiceUnavailable, string(api.Unavailable), "Not available now"},
	{matchesTarget(lease.ErrUnavailable), http.StatusServiceUnavailable, string(api.Unavailable), "Not available now"},
	{matchesType[*notReadyError], http.StatusServiceUnavailable, string(api.Unavailable), "Not ready"},
	{matchesTarget(api.ErrOutcomeUnknown), http.StatusGatewayTimeout, string(api.OutcomeUnknown), "The outcome is unknown"},
	{matchesTarget(context.Canceled), http.StatusGatewayTimeout, string(api.OutcomeUnknown), "The outcome is unknown"},
	{matchesTarget(context.DeadlineExceeded), http.StatusGatewayTimeout, string(api.OutcomeUnknown), "The outcome is unknown"},
	{matchesType[*api.InvalidError], http.StatusBadRequest, "invalid_request", "The request is not valid"},
	{matchesType[*wrongClusterError], http.StatusMisdirectedRequest, string(api.WrongCluster), "It is another cluster"},
	{matchesType[*tooLargeError], http.StatusRequestEntityTooLarge, "too_large", "The request is too large"},
	{matchesType[*guard.UnauthenticatedError], http.StatusUnauthorized, "unauthenticated", "The caller is not known"},
	{matchesType[*guard.ForbiddenError], http.StatusForbidden, "forbidden", "Forbidden"},
	{matchesTarget(errOperatorOnly), http.StatusForbidden, "forbidden", "Forbidden"},
	{matchesTarget(guard.ErrCrossOrigin), http.StatusForbidden, "forbidden", "Forbidden"},
	{matchesType[*guard.UnknownHostError], http.StatusForbidden, "forbidden", "Forbidden"},
	{matchesType[*source.RefusedError], http.StatusForbidden, "forbidden", "Forbidden"},
	{matchesTarget(errNoRoute), http.StatusNotFound, "not_found", "No such route"},
	{matchesType[*api.NotFoundError], http.StatusNotFound, "not_found", "Not found"},
	{matchesType[*methodNotAllowedError], http.StatusMethodNotAllowed, "method_not_allowed", "No such method here"},
	{func(error) bool { return true }, http.StatusInternalServerError, "internal", "Internal error"},
}

// errInternal replaces an error that is not in the table, so that internal details do not
// reach clients.
var errInternal = errors.New("this is a fault of the service; its log has more under the request id")

func matchesTarget(target error) func(error) bool {
	return func(err error) bool { return errors.Is(err, target) }
}

func matchesType[E error](err error) bool {
	return errors.As(err, new(E))
}

func matchesRefusal(code api.RefusalCode) func(error) bool {
	return func(err error) bool {
		var refusal *api.RefusedError
		return errors.As(err, &refusal) && refusal.Code == code
	}
}

func problemFor(err error) *problemMapping {
	// The last mapping matches every error.
	return &problemMappings[slices.IndexFunc(problemMappings, func(p problemMapping) bool { return p.matchesError(err) })]
}

// replyError sends the response for an error. No other function chooses the status of an
// error.
func (rc *requestContext) replyError(err error) {
	// The response is written even if the client seems to have disconnected, because it
	// may have closed only its own direction of the connection.
	rc.clientGone = rc.statusCode != 0 || rc.clientContext.Err() != nil && errors.Is(err, context.Canceled)
	if rc.statusCode != 0 {
		return // the response had begun, and writing it failed
	}
	err = rc.filterError(err)
	p := problemFor(err)
	rc.server.countRefusal(&rc.caller.Caller, rc.clientAddress, rc.requestID, err, p)
	if rc.matchedRoute != nil && rc.matchedRoute.secretSuffices { // the requests that keep a lock or give it back
		err = rc.server.softenRefusal(err)
		p = problemFor(err)
	}
	if p.statusCode == http.StatusInternalServerError && err != errInternal {
		rc.logUnexpected(err)
		err = errInternal
	}
	rc.closeIfCutOff(err)
	h := rc.Header()
	h["Content-Type"] = problemContentType
	jw := rc.response.beginDocument()
	jw.writeString("type", "urn:lockd:error:"+p.code)
	jw.writeString("title", p.title)
	jw.writeInt64("status", int64(p.statusCode))
	jw.writeString("detail", errorDetail(err))
	jw.writeString("code", p.code)
	rc.writeErrorDetails(h, err)
	rc.replyDocument(p.statusCode) // an error means that the client has disconnected
}

// closeIfCutOff is called with each error in a response, also of one operation among many (R39).
func (rc *requestContext) closeIfCutOff(err error) {
	status := problemFor(err).statusCode
	if status != http.StatusServiceUnavailable && status != http.StatusGatewayTimeout {
		return
	}
	if rc.server.cfg.Links.CloseIfCutOff(rc.clientContext, rc.Header()) {
		rc.server.batchStreams.endAll()
	}
}

func (rc *requestContext) logUnexpected(err error) {
	rc.server.cfg.Logger.Error().Err(err).Str("request_id", rc.requestID).Str("route", rc.routeName()).
		Msg("unexpected error")
}

// errorDetail replaces errors that do not tell the user how to continue.
func errorDetail(err error) string {
	switch {
	case err == lease.ErrLeaseNotFound:
		return errNoSuchLease.Error()
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return api.ErrOutcomeUnknown.Error()
	}
	return err.Error()
}

// quotaRetryDelay is the suggested retry delay when a table is full. Its entries leave
// one by one.
const quotaRetryDelay = time.Second

// reservedRetryDelay is the suggested retry delay when a transaction has reserved a lock.
const reservedRetryDelay = 100 * time.Millisecond

// needsOtherNode reports whether this node would refuse a retry too, although another node may serve it.
func needsOtherNode(err error) bool {
	return matchesType[*wrongClusterError](err) || matchesType[founding.StoppedError](err) ||
		errors.Is(err, guard.ErrWrongClock) || matchesType[*filesDifferError](err)
}

// writeErrorDetails writes the members and headers that only some kinds of errors have.
func (rc *requestContext) writeErrorDetails(h http.Header, err error) {
	var (
		bad         *api.InvalidError
		held        *lease.LockHeldError
		superseded  *lease.SupersededError
		method      *methodNotAllowedError
		unavailable *api.UnavailableError
		notReady    *notReadyError
		forbidden   *guard.ForbiddenError
		ofCaller    *guard.QuotaError
	)
	if needsOtherNode(err) {
		// Behind a TCP balancer, every retry on this connection would return here, until the client's lease expires.
		h.Set("Connection", "close")
	}
	switch jw := &rc.response; {
	case errors.As(err, &held):
		jw.writeBlockingLocks(held.BlockingLocks, rc.isMultilock)
		if held.Cancelled {
			jw.writeBool("cancelled", true)
		}
		if judged, isJudged := errors.AsType[*judgedRefusal](err); isJudged {
			jw.writeVerdict(judged.verdict)
		}
	case errors.As(err, &superseded):
		jw.writeSuccessor(superseded)
	case errors.Is(err, lease.ErrForcedEnd):
		jw.writeBool("forced", true)
	case errors.As(err, &bad):
		jw.writeString("field", bad.Field)
	case errors.As(err, &forbidden):
		jw.writeString("needs", forbidden.Need)
	case matchesType[*guard.UnauthenticatedError](err):
		h["Www-Authenticate"] = []string{"Bearer"}
		if errors.Is(err, guard.ErrCertificateRequired) {
			jw.writeBool("needs_certificate", true)
		}
	case errors.As(err, &method):
		h["Allow"] = []string{strings.Join(method.allowedMethods, ", ")}
	case errors.As(err, &unavailable):
		rc.writeRetryAfter(h, unavailable.RetryAfter)
	case errors.As(err, &notReady):
		jw.writeNotReadyGroups(notReady.groups)
		rc.writeRetryAfter(h, notReadyRetryDelay)
	case errors.Is(err, lease.ErrReserved), errors.Is(err, lease.ErrUnavailable):
		rc.writeRetryAfter(h, reservedRetryDelay)
	case errors.Is(err, lease.ErrQuotaExceeded):
		if quota := guard.QuotaOf(err); quota != "" {
			jw.writeString("quota", string(quota))
		}
		delay := quotaRetryDelay
		if errors.As(err, &ofCaller) {
			delay = ofCaller.RetryAfter
		}
		rc.writeRetryAfter(h, delay)
	}
}

// writeRetryAfter writes the retry delay twice: in whole seconds as HTTP demands, and in
// milliseconds for clients of lockd.
func (rc *requestContext) writeRetryAfter(h http.Header, after time.Duration) {
	after = max(after, time.Millisecond)
	seconds := (after + time.Second - 1) / time.Second
	h["Retry-After"] = []string{strconv.Itoa(int(seconds))}
	rc.response.writeInt64("retry_after_ms", roundUpToMillis(after))
}

// ProblemCode returns the code with which clients are told of an error.
func ProblemCode(err error) string { return problemFor(err).code }

func (rc *requestContext) routeName() string {
	if rc.matchedRoute == nil {
		return ""
	}
	return rc.matchedRoute.method + " " + rc.matchedRoute.path
}
