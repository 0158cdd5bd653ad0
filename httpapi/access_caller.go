package httpapi

import (
	"net/http"
	"slices"
	"time"

	"lockd/internal/access"
)

// What a route needs, besides the verbs of package access.
const (
	needsNothing access.Verb = "none"
	// needsName is for requests that a lease's secret allows: the caller must have a rule,
	// whichever it is. Renewals also need access.Caller.MayRenew.
	needsName access.Verb = "name"
	// needsIdentity is needsName, but also admits a caller that has proven a name without rules.
	needsIdentity access.Verb = "identity"
)

// unprivilegedNeeds are the needs of the routes that a restricted listener serves beyond loopback. Every route must
// declare its need, and one that is not listed here is privileged, so a new route or verb cannot be left open by mistake.
var unprivilegedNeeds = []access.Verb{
	needsNothing, needsName, needsIdentity, access.Lock, access.Read, access.Force, access.Metrics,
}

// tokenExpiryNotice is the time before a token's end from which on answers say so.
const tokenExpiryNotice = 14 * 24 * time.Hour

// checkCaller identifies the caller of a request, and refuses it without a rule for what the
// route needs. If only the body or the result tells which locks are concerned, the handler
// checks them with caller.Authorize, or leaves out of the result what caller.MayRead does not allow.
func (rt *route) checkCaller(rc *requestContext, r *http.Request) error {
	if rt.needs == needsNothing {
		return nil
	}
	if !slices.Contains(unprivilegedNeeds, rt.needs) {
		if err := rc.server.guard.AdmitPrivileged(r); err != nil {
			return err
		}
	}
	c := &rc.caller
	if err := rc.server.guard.Identify(r, c); err != nil {
		return err
	}
	// A backup has the key of all leases, and one GET reads it. In an open cluster, no token protects it from a browser
	// that the guard does not recognize.
	if rt.needs == access.Backup && c.InOpenCluster {
		if err := rc.server.guard.CheckHost(r); err != nil {
			return err
		}
	}
	// A JWT is meant to be short-lived, and nobody has to rotate it.
	if c.Issuer == nil && !c.ExpiresAt.IsZero() && time.Until(c.ExpiresAt) < tokenExpiryNotice {
		rc.Header()["Lockd-Token-Expires"] = []string{c.ExpiresAt.UTC().Format(time.RFC3339)}
	}
	return rt.checkRules(rc)
}

// checkRules refuses the caller of a request unless it has a rule for what the route needs.
func (rt *route) checkRules(rc *requestContext) error {
	switch c := &rc.caller; {
	case rt.needs == needsIdentity && c.Proof() != access.NoProof:
		return nil
	case rt.countedAs == asRenewal && len(c.Rules) > 0 && !c.MayRenew():
		return c.Refuse(access.Need{Verb: access.Lock})
	case rt.needs == needsName || rt.needs == needsIdentity:
		if len(c.Rules) == 0 {
			return c.Refuse(access.Need{Verb: rt.needs})
		}
		return nil
	case rt.orNeeds != "" && c.May(access.Need{Verb: rt.orNeeds}):
		return nil
	case !slices.Contains(rt.variables, "namespace"):
		return c.AuthorizeSome(rt.needs, "")
	case len(rt.variables) == 1:
		return c.AuthorizeSome(rt.needs, rc.pathVars[0])
	default:
		return c.Authorize(rt.needs, rc.pathVars[0], rc.pathVars[1])
	}
}

// checkCallerAgain repeats checkCaller if the policy has changed since.
func (rc *requestContext) checkCallerAgain(r *http.Request) error {
	if isCurrent, err := rc.server.guard.IsCurrent(r.Context(), &rc.caller); err != nil || isCurrent {
		return err
	}
	return rc.matchedRoute.checkCallerOrDefer(rc, r)
}
