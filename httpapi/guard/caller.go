package guard

import (
	"context"
	"crypto/x509"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"lockd/internal/access"
)

// UnauthenticatedError is returned to a caller that must prove who it is.
type UnauthenticatedError struct {
	reason  string
	tokenID access.TokenID // for the audit log; the caller sees only the reason
}

func unauthenticated(reason string) *UnauthenticatedError {
	return &UnauthenticatedError{reason: reason}
}

func (e *UnauthenticatedError) Error() string { return e.reason }

var (
	errTokenNotValid = unauthenticated(
		"the token is not valid: it was revoked, has expired, or is not as it was given out")
	errUnknownAuth        = unauthenticated("Authorization must be given once, as Bearer and a token of this cluster")
	errUnnamedCertificate = unauthenticated(
		"the client certificate must have exactly one URI, or no URI and exactly one DNS name")
	errNotAuthenticated = unauthenticated(
		"this cluster answers only callers that it knows: send a token as Authorization: Bearer " +
			"(lockd's own commands take it from LOCKD_TOKEN), or a client certificate")
	errAccessLostMeanwhile = unauthenticated("the caller lost the right to this request while it waited")
)

// ForbiddenError is returned to a known caller without a rule for the request.
type ForbiddenError struct {
	caller string
	Need   string
}

func (e *ForbiddenError) Error() string {
	return ShortenForError(e.caller) + " may not do this: it needs a rule that covers " + e.Need
}

// Caller is who sends a request, with what was checked for it.
type Caller struct {
	access.Caller
	policy *access.Policy // by which it was checked
	needs  []access.Need  // of single locks and namespaces
}

// maxNameBytes is the maximum length of the name in a certificate.
const maxNameBytes = 256

// Reset forgets the caller, so that the memory can be used for another one.
func (c *Caller) Reset() { *c = Caller{needs: c.needs[:0]} }

// Identify finds out who sends a request: the first that is present of a token or JWT, a client
// certificate and access.Anyone. One that is present and wrong is an error.
func (g *Guard) Identify(r *http.Request, c *Caller) error {
	c.Reset()
	policy, err := g.policies.AccessPolicy(r.Context())
	if err != nil {
		return err
	}
	if operator, isOperator := access.CallerOf(r.Context()); isOperator {
		c.policy = policy
		c.Caller, _ = policy.Refresh(&operator, time.Now())
		return nil
	}
	if g.RequiresCertificate(policy) && !hasCertificate(r) {
		return ErrCertificateRequired
	}
	auth := r.Header["Authorization"]
	scheme, token, _ := strings.Cut(strings.Join(auth, " "), " ")
	isBearer := strings.EqualFold(scheme, "Bearer")
	if token := strings.TrimSpace(token); isBearer && len(auth) == 1 && access.IsJWT(token) {
		if found, err := g.identifyByJWT(r.Context(), policy, token, c); found || err != nil {
			return err
		}
	}
	// A proxy may pass its own passwords and tokens on to an open cluster.
	if len(auth) > 0 && (isBearer && access.IsToken(token) || !policy.Open) {
		if len(auth) > 1 || !isBearer {
			return errUnknownAuth
		}
		return g.identifyByToken(policy, strings.TrimSpace(token), c)
	}
	name := access.Anyone
	if hasCertificate(r) {
		if name = certificateName(r.TLS.VerifiedChains[0][0]); name == "" || len(name) > maxNameBytes {
			return errUnnamedCertificate
		}
	}
	c.Caller, c.policy = policy.CallerNamed(name), policy
	return nil
}

// identifyByToken sets c to the caller that has a token of this cluster.
func (g *Guard) identifyByToken(p *access.Policy, token string, c *Caller) error {
	if caller, ok := p.CallerWithToken(token, time.Now()); ok && !g.hasExpiredForMajority(caller.ExpiresAt) {
		g.noteTokenUse(caller.TokenID)
		c.Caller, c.policy = caller, p
		return nil
	}
	isValidAt := func(now time.Time) bool {
		_, ok := p.CallerWithToken(token, now)
		return ok
	}
	if g.isClockToBlame(isValidAt) {
		return ErrWrongClock
	}
	return &UnauthenticatedError{reason: errTokenNotValid.reason, tokenID: access.FindTokenID(token)}
}

// certificateName returns the one URI of a certificate, else its one DNS name, else "". The
// common name does not count: authorities do not check it.
func certificateName(c *x509.Certificate) string {
	switch {
	case len(c.URIs) == 1:
		return c.URIs[0].String()
	case len(c.URIs) == 0 && len(c.DNSNames) == 1:
		return c.DNSNames[0]
	}
	return ""
}

// Authorize returns an error unless the caller may do something with a lock, or with a whole
// namespace if lock is "".
func (c *Caller) Authorize(v access.Verb, namespace, lock string) error {
	n := access.Need{Verb: v, Namespace: namespace, LockName: lock}
	if !c.May(n) {
		return c.Refuse(n)
	}
	c.needs = append(c.needs, n)
	return nil
}

// AuthorizeSome is Authorize for any lock of a namespace, or of any namespace if that is "".
func (c *Caller) AuthorizeSome(v access.Verb, namespace string) error {
	if !c.MaySome(v, namespace) {
		return c.Refuse(access.Need{Verb: v, Namespace: namespace})
	}
	return nil
}

// MayRead reports whether a lock may be part of the answer.
func (c *Caller) MayRead(namespace, lock string) bool {
	return c.May(access.Need{Verb: access.Read, Namespace: namespace, LockName: lock})
}

// Refuse returns the error for a caller without a rule.
func (c *Caller) Refuse(n access.Need) error {
	if c.Name == access.Anyone {
		return errNotAuthenticated
	}
	return &ForbiddenError{c.Name, n.String()}
}

// IsCurrent reports whether the present policy gives the caller the same rules as before. It is
// true for a request that needs no caller.
func (g *Guard) IsCurrent(ctx context.Context, c *Caller) (bool, error) {
	if c.policy == nil {
		return true, nil
	}
	p, err := g.policies.AccessPolicy(ctx)
	return err == nil && c.isCheckedBy(p) && !g.hasExpiredForMajority(c.ExpiresAt), err
}

func (c *Caller) isCheckedBy(p *access.Policy) bool {
	return p == c.policy && (c.ExpiresAt.IsZero() || time.Now().Before(c.ExpiresAt))
}

// LostAccess returns an error if the caller of a request has lost the right to it while it
// waited. It must be asked before the answer: when a revocation is answered, ctx may not have
// ended yet.
func (g *Guard) LostAccess(ctx context.Context, c *Caller) error {
	lost := g.findLoss(ctx, c)
	if lost != errTokenNotValid && lost != errJWTExpired {
		return lost
	}
	isValidAt := func(now time.Time) bool {
		p, err := g.policies.AccessPolicy(context.WithoutCancel(ctx))
		if err == nil {
			_, err = c.checkRules(p, now)
		}
		return err == nil
	}
	if g.isClockToBlame(isValidAt) {
		return ErrWrongClock
	}
	return lost
}

// findLoss is LostAccess without the question whether this node's clock is to blame.
func (g *Guard) findLoss(ctx context.Context, c *Caller) error {
	if lost, ok := errors.AsType[*UnauthenticatedError](context.Cause(ctx)); ok {
		return lost
	}
	if g.hasExpiredForMajority(c.ExpiresAt) {
		return c.expiryError()
	}
	p, err := g.policies.AccessPolicy(ctx)
	if err != nil || c.isCheckedBy(p) {
		return err
	}
	_, err = c.checkRules(p, time.Now())
	return err
}

// checkRules returns a caller as a policy knows it at some time, or the reason why the policy does not
// allow a request that it has sent.
func (c *Caller) checkRules(p *access.Policy, at time.Time) (now access.Caller, lost error) {
	now, ok := p.Refresh(&c.Caller, at)
	switch {
	case !ok:
		return now, c.refreshError()
	case slices.ContainsFunc(c.needs, func(n access.Need) bool { return !now.May(n) }):
		return now, errAccessLostMeanwhile
	}
	return now, nil
}

// openRequests are the requests that wait, and the event streams. They end when their caller
// loses the right to them.
type openRequests struct {
	mu       sync.Mutex
	requests map[*openRequest]bool
}

type openRequest struct {
	caller Caller
	// isFiltered: the answer depends on all rules of the caller, and so must end when any of
	// them changes.
	isFiltered bool
	end        context.CancelCauseFunc
	expiry     *time.Timer // nil without a token
}

// Open calls end when the caller of a request loses the right to it, until close is called. With
// isFiltered, the answer depends on all rules of the caller, and ends when any of them changes.
func (g *Guard) Open(ctx context.Context, c *Caller, isFiltered bool, end context.CancelCauseFunc) (closeRequest func()) {
	request := &openRequest{caller: *c, isFiltered: isFiltered, end: end}
	request.caller.needs = slices.Clone(c.needs)
	if !c.ExpiresAt.IsZero() {
		request.expiry = time.AfterFunc(time.Until(c.ExpiresAt), func() { end(request.caller.expiryError()) })
	}
	o := &g.open
	o.mu.Lock()
	o.requests[request] = true
	o.mu.Unlock()
	if p, err := g.policies.AccessPolicy(ctx); err == nil && p != c.policy { // it may have changed since the check
		o.recheck(p)
	}
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		delete(o.requests, request)
		if request.expiry != nil {
			request.expiry.Stop()
		}
	}
}

// recheck ends the requests that a policy does not allow.
func (o *openRequests) recheck(p *access.Policy) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for request := range o.requests {
		now, lost := request.caller.checkRules(p, time.Now())
		switch {
		case lost != nil:
			request.end(lost)
		case request.isFiltered && !slices.Equal(now.Rules, request.caller.Rules):
			request.end(errAccessLostMeanwhile)
		case request.expiry != nil:
			request.expiry.Reset(time.Until(now.ExpiresAt))
		}
	}
}

// followPolicy rechecks the open requests whenever the policy may have changed, and maintains the keys of its issuers
// in between, until ctx ends.
func (g *Guard) followPolicy(ctx context.Context) {
	defer g.jwts.Close()
	for ctx.Err() == nil {
		changed := g.policies.AccessChanged()
		if p, err := g.policies.AccessPolicy(ctx); err == nil {
			g.open.recheck(p)
			g.maintainJWTs(ctx, p, changed)
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}
