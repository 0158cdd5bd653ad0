package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/httpapi/oidc"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// A held lock must not depend on the identity provider (R42). So a request that renews or gives back is not refused
// immediately if its JWT is missing, invalid or cannot be verified. The refusal is deferred until its body is read, and
// then lifted for each lease whose secret is valid, and whose maker passes Policy.CallerRenewingBySecret.
//
// The caller of such a request has no rules, so that it can do nothing else, and responses hide all other locks.

// secretAdmission is the state of a request whose credentials were refused. The zero value is that of any other.
type secretAdmission struct {
	refusal error
	// verdicts has the result for each secret of the request: nil if it suffices. The map is nil until they are judged.
	verdicts map[string]error
}

func (a *secretAdmission) isUndecided() bool { return a.refusal != nil && a.verdicts == nil }

// verdictFor returns why a request may not use a lease, or nil.
func (a *secretAdmission) verdictFor(secret string) error {
	if verdict, isJudged := a.verdicts[secret]; isJudged {
		return verdict
	}
	return a.refusal
}

// markJWTLease records on a new lease, which may be nil, that its maker has a JWT.
func (rc *requestContext) markJWTLease(l *leasepb.NewLease) {
	if l != nil {
		l.MadeWithJwt = l.MadeBy != "" && rc.caller.Issuer != nil
	}
}

func (s *Server) readLeaseMaker(ctx context.Context, id lease.ID) (string, error) {
	view, err := s.service.ReadHomeLease(ctx, id)
	if err != nil || !view.MadeWithJwt {
		return "", err
	}
	return view.MadeBy, nil
}

// checkCallerOrDefer is checkCaller, but leaves a refusal to admitBySecret if the secrets of leases may lift it.
func (rt *route) checkCallerOrDefer(rc *requestContext, r *http.Request) error {
	isAcquireRoute := rt.needs == access.Lock && rt.countedAs == asAcquire
	if !rt.secretSuffices && !(isAcquireRoute && isWithdrawal(r)) {
		return rt.checkCaller(rc, r)
	}
	p, err := rc.server.service.AccessPolicy(r.Context())
	if err != nil {
		return err
	}
	if !p.HasRenewalsBySecret() || access.IsToken(bearerOf(r)) {
		return rt.checkCaller(rc, r)
	}
	// An issuer that hangs would take longer than a client waits for a renewal.
	err = rt.checkCaller(rc, r.WithContext(oidc.WithoutWaiting(r.Context())))
	isUnknown := matchesType[*guard.UnauthenticatedError](err) && !errors.Is(err, guard.ErrCertificateRequired)
	if !isUnknown && !matchesType[*api.UnavailableError](err) {
		return err
	}
	rc.caller.Reset()
	rc.bySecret.refusal = err
	return nil
}

// bearerOf returns the token or JWT of a request, or "".
func bearerOf(r *http.Request) string {
	scheme, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(text)
}

// secretsOf returns the secrets of the leases that a request renews or gives back. isList is set if its response has
// a result for each.
func (rc *requestContext) secretsOf(body any) (secrets []string, isList bool) {
	add := func(secret *plainText) {
		if secret != nil {
			secrets = append(secrets, string(*secret))
		}
	}
	switch req := body.(type) {
	case *changeTTLRequest, *noBody:
		return rc.pathVars[:1], false
	case *lockKeepaliveRequest:
		add(req.Lease)
	case *multilockKeepaliveRequest:
		add(req.Lease)
	case *revokeRequest:
		add(req.Lease)
	case *releaseRequest:
		add(req.Lease)
	case *multilockReleaseRequest:
		add(req.Lease)
	case *acquireRequest: // only a withdrawal gets here
		add(req.Lease)
	case *multilockAcquireRequest:
		add(req.Lease)
	case *keepaliveRequest:
		for _, secret := range req.Leases[:min(len(req.Leases), api.MaxKeepaliveLeases)] {
			add(secret)
		}
		return secrets, true
	case *batchRequest:
		for i := range req.Operations {
			if op := &req.Operations[i]; op.kind == batchRelease && op.err == nil {
				add(&op.secret)
			}
		}
		return secrets, true
	}
	return secrets, false
}

// admitBySecret decides a deferred refusal. The handler of a list must still ask for the verdict on each lease.
func (rc *requestContext) admitBySecret(r *http.Request, body any) error {
	a := &rc.bySecret
	if a.refusal == nil {
		return nil
	}
	secrets, isList := rc.secretsOf(body)
	a.verdicts = make(map[string]error, len(secrets))
	maker, err := rc.judgeSecrets(r, secrets)
	if err != nil {
		return err
	}
	isAllRefused := true
	for _, verdict := range a.verdicts {
		isAllRefused = isAllRefused && verdict == a.refusal
	}
	switch {
	case isAllRefused:
		return rc.requireCredentials(r)
	case !isList && a.verdicts[secrets[0]] != nil:
		return a.verdicts[secrets[0]]
	case rc.matchedRoute.secretSuffices:
		// The name keeps the idempotency keys and lanes that the caller has used while its JWT was valid.
		rc.caller.Caller = access.Caller{Name: maker.Name, Issuer: maker.Issuer}
		return nil
	}
	// A withdrawal leaves a record with its locks, so it needs their rules. Its response names nothing.
	rc.caller.Caller = maker
	return rc.matchedRoute.checkRules(rc)
}

// requireCredentials is for a request that secrets do not allow. It returns the deferred refusal, unless that was only
// for a key which the issuer now delivers. The request then continues as any other.
func (rc *requestContext) requireCredentials(r *http.Request) error {
	refusal := rc.bySecret.refusal
	rc.bySecret = secretAdmission{}
	if !matchesType[*api.UnavailableError](refusal) {
		return refusal
	}
	return rc.matchedRoute.checkCaller(rc, r)
}

// authorizeTTL refuses a longer TTL to a request that has only the secret. Otherwise it could keep the locks long after
// the removal of its maker's grant.
func (rc *requestContext) authorizeTTL(r *http.Request, id lease.ID, ttlMillis int64) error {
	if rc.bySecret.refusal == nil {
		return nil
	}
	view, err := rc.server.service.ReadLease(r.Context(), id)
	if err != nil || ttlMillis <= view.TtlMs {
		return err
	}
	if err := rc.requireCredentials(r); err != nil {
		return fmt.Errorf("a longer TTL needs more than the lease's secret: %w", err)
	}
	return nil
}

// errNotARelease is not final, unlike a 401 in the result of an operation: no group has recorded it, and an earlier
// send of the batch may have been granted. The route for a single lock gives the client the real refusal.
var errNotARelease = &api.UnavailableError{
	RetryAfter: time.Second, Reason: "without valid credentials, a batch carries out only its releases",
}

// restrictBatch keeps the operations from the groups that secrets do not allow.
func (a *secretAdmission) restrictBatch(ops batchOperations) {
	if a.refusal == nil {
		return
	}
	for i := range ops {
		switch op := &ops[i]; {
		case op.err != nil:
		case op.kind == batchRelease:
			op.err = a.verdictFor(string(op.secret))
		default:
			op.err = errNotARelease
		}
	}
}
