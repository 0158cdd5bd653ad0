package access

import (
	"bytes"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// MaxJWTNameBytes is the maximum length of the name ISSUER:CLAIM of a caller with a JWT.
const MaxJWTNameBytes = 256

// Issuer signs JWTs that the cluster accepts. Their callers are named ISSUER:CLAIM.
//
// Anybody can get a JWT from a public issuer, so an issuer owns the grants that begin with the literal "ISSUER:".
// Only these match its callers, and they match nobody else.
type Issuer struct {
	Name      string // has no colon
	URL       string // must equal the claim "iss"; issuers with the same one differ in Audience
	Audience  string // must be in the claim "aud"
	NameClaim string // the claim that names the caller
	// JWKS has the issuer's public keys. If it is empty, nodes fetch them by OIDC discovery.
	JWKS []byte
	// CA has the PEM certificates that discovery trusts. If it is empty, it trusts the system's CAs.
	CA []byte
	// RenewBySecret lets a lease of its callers be renewed and released by the lease's secret alone, for as long as
	// the caller has a grant.
	RenewBySecret bool
	// InCluster marks the issuer of the Kubernetes cluster in which a node runs. URL, JWKS and CA are then empty: each
	// node asks its API server for the URL and the keys. Only an access file declares it, so it is never in the log.
	InCluster bool
}

// RenewBySecretFormat is the first format with Issuer.RenewBySecret.
const RenewBySecretFormat = 7

// Equal reports whether two issuers have the same configuration. other may be nil.
func (i *Issuer) Equal(other *Issuer) bool {
	return i == other || i.HasSameKeys(other) && i.Audience == other.Audience && i.NameClaim == other.NameClaim &&
		i.RenewBySecret == other.RenewBySecret
}

// HasSameKeys reports whether two configurations of one issuer get their keys in the same way. other may be nil.
func (i *Issuer) HasSameKeys(other *Issuer) bool {
	return other != nil && i.Name == other.Name && i.URL == other.URL && bytes.Equal(i.JWKS, other.JWKS) &&
		bytes.Equal(i.CA, other.CA) && i.InCluster == other.InCluster
}

// BelongsToIssuer reports whether the name of a grant or caller begins with the literal "ISSUER:".
func BelongsToIssuer(name, issuer string) bool {
	prefix, _, hasColon := strings.Cut(name, ":")
	return hasColon && prefix == issuer
}

// FindIssuer returns an issuer by its name, or nil.
func (p *Policy) FindIssuer(name string) *Issuer {
	return p.findIssuer(func(i Issuer) bool { return i.Name == name })
}

// IssuersWithURL returns the issuers of JWTs whose claim "iss" is exactly url. It leaves out those with InCluster,
// whose URL the policy does not know.
func (p *Policy) IssuersWithURL(url string) (issuers []*Issuer) {
	for i := range p.Issuers {
		if p.Issuers[i].URL == url && !p.Issuers[i].InCluster {
			issuers = append(issuers, &p.Issuers[i])
		}
	}
	return issuers
}

// HasRenewalsBySecret reports whether any issuer has RenewBySecret.
func (p *Policy) HasRenewalsBySecret() bool {
	return p.findIssuer(func(i Issuer) bool { return i.RenewBySecret }) != nil
}

// CallerRenewingBySecret returns the caller that once proved a name with a JWT. ok is false unless the secrets of its
// leases still suffice to renew them: its issuer exists and has RenewBySecret, and the name may take some lock.
func (p *Policy) CallerRenewingBySecret(name string) (c Caller, ok bool) {
	issuer := p.IssuerOf(name)
	if issuer == nil || !issuer.RenewBySecret {
		return Caller{}, false
	}
	if c, ok = p.callerOfIssuer(issuer, name, time.Time{}); !ok || !c.MayRenew() {
		return Caller{}, false
	}
	return c, true
}

// IssuerOf returns the issuer to which the name of a grant or caller belongs, or nil.
func (p *Policy) IssuerOf(name string) *Issuer {
	return p.findIssuer(func(i Issuer) bool { return BelongsToIssuer(name, i.Name) })
}

func (p *Policy) findIssuer(matches func(Issuer) bool) *Issuer {
	if i := slices.IndexFunc(p.Issuers, matches); i >= 0 {
		return &p.Issuers[i]
	}
	return nil
}

// CallerWithJWT returns the caller with a JWT whose signature, audience and expiry have been verified. subject is the
// value of the issuer's NameClaim. ok is false if no grant gives the caller a rule, if subject cannot be a name, or if
// the policy no longer has this issuer: such a request must be refused, and never counts as Anyone.
func (p *Policy) CallerWithJWT(issuer *Issuer, subject string, expiresAt time.Time) (c Caller, ok bool) {
	name := issuer.Name + ":" + subject
	isText := utf8.ValidString(subject) && !strings.ContainsFunc(subject, unicode.IsControl)
	if subject == "" || !isText || len(name) > MaxJWTNameBytes {
		return Caller{}, false
	}
	return p.callerOfIssuer(issuer, name, expiresAt)
}

func (p *Policy) callerOfIssuer(issuer *Issuer, name string, expiresAt time.Time) (c Caller, ok bool) {
	current := p.FindIssuer(issuer.Name)
	if !issuer.Equal(current) {
		return Caller{}, false
	}
	c = Caller{Name: name, Issuer: current, ExpiresAt: expiresAt}
	for _, g := range p.Grants {
		if matchesName(g.Name, name) && BelongsToIssuer(g.Name, issuer.Name) {
			c.Rules = append(c.Rules, g.Rules...)
		}
	}
	if len(c.Rules) == 0 {
		return Caller{}, false
	}
	return p.withOpenRules(c), true
}
