package guard

import (
	"context"
	"errors"
	"time"

	"lockd/api"
	"lockd/httpapi/oidc"
	"lockd/internal/access"
)

var (
	errJWTExpired  = unauthenticated("the JWT has expired: send the request again with a fresh one")
	errJWTNotValid = unauthenticated("the JWT has lost its grants, or its issuer was removed or changed")
)

// identifyByJWT sets c to the caller that has a JWT. It leaves c alone and returns false if an open cluster ignores the
// JWT: a proxy may pass on those of its own login.
func (g *Guard) identifyByJWT(ctx context.Context, p *access.Policy, text string, c *Caller) (found bool, err error) {
	if p.Open && len(p.Issuers) == 0 {
		return false, nil
	}
	caller, err := g.jwts.Verify(ctx, p, text, time.Now())
	if err == nil && g.hasExpiredForMajority(caller.ExpiresAt) {
		return false, errJWTExpired
	}
	if err == nil {
		c.Caller, c.policy = caller, p
		return true, nil
	}
	refused, isRefused := errors.AsType[*oidc.RefusedError](err)
	switch {
	case !isRefused:
		// Not 401, with which a client would give up its locks. Another node may know the key.
		return false, &api.UnavailableError{RetryAfter: time.Second, Reason: err.Error()}
	case p.Open && refused.IsForeign:
		return false, nil
	case refused.IsUntimely && g.isClockToBlame(func(now time.Time) bool { return g.jwts.MayBeValid(ctx, p, text, now) }):
		return false, ErrWrongClock
	}
	return false, unauthenticated(refused.Error())
}

// expiryError is the error for a caller whose token or JWT has expired.
func (c *Caller) expiryError() error {
	if c.Issuer != nil {
		return errJWTExpired
	}
	return errTokenNotValid
}

// refreshError is the error for a caller that Policy.Refresh has refused.
func (c *Caller) refreshError() error {
	if c.Issuer != nil && time.Now().Before(c.ExpiresAt) {
		return errJWTNotValid
	}
	return c.expiryError()
}

// maintainJWTs keeps the keys of a policy's issuers up to date, until changed is closed or ctx ends.
func (g *Guard) maintainJWTs(ctx context.Context, p *access.Policy, changed <-chan struct{}) {
	for {
		g.jwts.Maintain(p, time.Now())
		select {
		case <-time.After(oidc.MaintenanceInterval):
		case <-changed:
			return
		case <-ctx.Done():
			return
		}
	}
}
