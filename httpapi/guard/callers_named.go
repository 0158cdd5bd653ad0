package guard

import (
	"strings"
	"time"

	"lockd/internal/access"
)

// AcceptsCertificates reports whether a client can prove its name to this node with a certificate.
func (g *Guard) AcceptsCertificates() bool { return g.cfg.HasClientCA }

// CallersNamed returns the callers that Identify would find for the clients with a name: one for each valid token, and
// one each for a JWT and a certificate. It leaves out the latter if the name has no grant.
func (g *Guard) CallersNamed(p *access.Policy, name string, now time.Time) (callers []access.Caller) {
	if g.cfg.IsSecure {
		p = p.WithoutUnlimitedAnonymousLocks()
	}
	switch {
	case g.RequiresCertificate(p) && name == access.Anyone:
		return nil
	case g.RequiresCertificate(p), name == access.Anyone:
		return []access.Caller{p.CallerNamed(name)}
	}
	for _, t := range p.Tokens {
		if t.Name != name {
			continue
		}
		if c, ok := p.Refresh(&access.Caller{TokenID: t.ID}, now); ok {
			callers = append(callers, c)
		}
	}
	if issuer := p.IssuerOf(name); issuer != nil {
		if c, ok := p.CallerWithJWT(issuer, strings.TrimPrefix(name, issuer.Name+":"), now); ok {
			callers = append(callers, c)
		}
	}
	if c := p.CallerNamed(name); g.AcceptsCertificates() && len(c.Rules) > 0 {
		callers = append(callers, c)
	}
	if p.Open && len(callers) == 0 { // the client need not prove its name
		callers = append(callers, p.CallerNamed(access.Anyone))
	}
	return callers
}
