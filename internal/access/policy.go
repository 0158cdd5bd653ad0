// Package access decides who may do what. A caller has a name and a list of rules, and each
// request needs one rule for each lock that it touches.
//
// The package is pure: it has neither a clock nor I/O, and its values may be shared by
// goroutines. It does not know HTTP or how a caller has proven its name.
package access

import (
	"cmp"
	"context"
	"crypto/subtle"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// Anyone is the name of a caller that has proven none.
const Anyone = "anyone"

// Token is what the cluster knows about a token.
type Token struct {
	ID        TokenID
	Name      string // of the caller that has it
	Rules     Rules
	Hash      SecretHash
	ExpiresAt time.Time
	MadeBy    string // the name of the caller that made it
	// TTL is what its maker chose, and what its successors inherit. It is 0 for the default: see SetExpiry.
	TTL time.Duration
	// IsDeclared marks a token of a node's access file, which the cluster does not store.
	IsDeclared bool
}

// Grant gives rules to a name that callers prove without a token, such as that of a client
// certificate. A Name that ends with "*" stands for all names that begin so.
type Grant struct {
	Name  string
	Rules Rules
}

// Policy is what a cluster knows about its callers. It is immutable. The zero value allows
// nothing.
type Policy struct {
	// Open lets everybody do everything, as long as a token that is presented is valid.
	Open   bool
	Tokens []Token // in order of ID
	Grants []Grant
	// Issuers are in order of name.
	Issuers []Issuer
	// Invitations are in order of creation. Some may have expired.
	Invitations []StoredInvitation
	// Authorities are the certificates of the cluster's own authorities, as PEM. The first one
	// signs new certificates. It is empty if the cluster has none.
	Authorities []byte
	// Declared and Stored are the two parts of a result of WithDeclaration. Both are nil without an access file.
	Declared *Declaration
	Stored   *Policy
}

// Change is a change of a cluster's policy. Its parts are independent and optional.
type Change struct {
	NewToken *Token
	// EndedToken ends at EndsAt, unless it ends earlier. The zero EndsAt means at once.
	EndedToken TokenID
	EndsAt     time.Time
	// Grant replaces the rules of its name. Without rules, the name loses those that it had.
	Grant *Grant
	// Issuer is added, or replaces the issuer with its name.
	Issuer *Issuer
	// UsesDefaultRenewal says that the admin has not chosen Issuer.RenewBySecret.
	UsesDefaultRenewal bool
	// RemovedIssuer is the name of an issuer that is removed with its grants.
	RemovedIssuer string
	// Secure ends an open policy: from then on, callers need rules. There is no way back.
	Secure bool
	// Invitation is a new one. It needs an authority.
	Invitation *Invitation
	// InvitationMaker is the caller with whose access the new invitation ends.
	InvitationMaker InvitationMaker
	// RevokedInvitation ends immediately.
	RevokedInvitation InvitationID
	// ReplaceAuthority gives the cluster a new authority for the certificates of its nodes.
	ReplaceAuthority bool
}

// Caller is who sends a request. The zero value may do nothing.
type Caller struct {
	Name  string
	Rules Rules
	// TokenID and ExpiresAt are those of the caller's token, zero without one.
	TokenID   TokenID
	ExpiresAt time.Time
	// Issuer is set for a caller with a JWT. It has no TokenID, and ExpiresAt is the JWT's.
	Issuer *Issuer
	JWTID  string // the JWT's claim "jti", if any, for the audit log
	// InOpenCluster: everybody may do everything.
	InOpenCluster bool
	isOperator    bool
}

// Scope returns the name that separates what belongs to callers, such as their idempotency
// keys. It is "" for Anyone.
func (c *Caller) Scope() string {
	switch {
	case c.Name == Anyone:
		return ""
	case c.Issuer != nil:
		// A token or a certificate may have the same name, and must not get this caller's responses by a retry.
		return "\x00jwt\x00" + c.Name
	}
	return c.Name
}

// LeaseMaker returns the name to be stored with a new lease. An open cluster stores none.
func (c *Caller) LeaseMaker() string {
	if c.InOpenCluster || c.Name == Anyone {
		return ""
	}
	return c.Name
}

// everything are the rules of the callers of an open cluster.
var everything = Rules{{Verb: Admin}}

// Operator returns the caller that has access to a node's data directory, and so to
// everything.
func Operator(name string) Caller { return Caller{Name: name, Rules: everything, isOperator: true} }

// FindToken returns a token by its id, or nil.
func (p *Policy) FindToken(id TokenID) *Token {
	i, found := slices.BinarySearchFunc(p.Tokens, id, func(t Token, id TokenID) int { return cmp.Compare(t.ID, id) })
	if !found {
		return nil
	}
	return &p.Tokens[i]
}

// CallerWithToken returns the caller that has a token. ok is false if the token is unknown,
// was revoked or has expired: such a request must be refused, and never counts as Anyone.
func (p *Policy) CallerWithToken(text string, now time.Time) (c Caller, ok bool) {
	id, hash, valid := parseAnyToken(text)
	t := p.FindToken(id)
	if !valid || t == nil || subtle.ConstantTimeCompare(t.Hash[:], hash[:]) == 0 {
		return Caller{}, false
	}
	return p.Refresh(&Caller{TokenID: id}, now)
}

// CallerNamed returns the caller with a name that it has proven otherwise, or Anyone.
func (p *Policy) CallerNamed(name string) Caller {
	c := Caller{Name: name}
	for _, g := range p.Grants {
		if g.Matches(name) && p.IssuerOf(g.Name) == nil {
			c.Rules = append(c.Rules, g.Rules...)
		}
	}
	return p.withOpenRules(c)
}

// AnyoneMayLockAll reports whether a caller without credentials may take every lock.
func (p *Policy) AnyoneMayLockAll() bool {
	anyone := p.CallerNamed(Anyone)
	return anyone.May(Need{Verb: Lock})
}

func (p *Policy) withOpenRules(c Caller) Caller {
	if c.InOpenCluster = p.Open; p.Open {
		c.Rules = everything
	}
	return c
}

// Refresh returns a caller as the policy knows it now. ok is false if its token was revoked or
// has expired, or if its JWT has expired or lost its grants, or the issuer was removed or changed.
func (p *Policy) Refresh(c *Caller, now time.Time) (refreshed Caller, ok bool) {
	switch {
	case c.isOperator:
		return p.withOpenRules(*c), true
	case c.Issuer != nil && !now.Before(c.ExpiresAt):
		return Caller{}, false
	case c.Issuer != nil:
		if refreshed, ok = p.callerOfIssuer(c.Issuer, c.Name, c.ExpiresAt); ok {
			refreshed.JWTID = c.JWTID
		}
		return refreshed, ok
	case c.TokenID == "":
		return p.CallerNamed(c.Name), true
	}
	t := p.FindToken(c.TokenID)
	if t == nil || !now.Before(t.ExpiresAt) {
		return Caller{}, false
	}
	return p.withOpenRules(Caller{Name: t.Name, Rules: t.Rules, TokenID: t.ID, ExpiresAt: t.ExpiresAt}), true
}

// May reports whether the caller may do what a request needs.
func (c *Caller) May(n Need) bool {
	_, allowed := c.Rules.Allow(n)
	return allowed
}

// MaySome reports whether the caller may do something with any lock of a namespace, or of
// any namespace if it is "". A list of locks then can have a result.
func (c *Caller) MaySome(v Verb, namespace string) bool {
	return slices.ContainsFunc(c.Rules, func(r Rule) bool {
		return r.includesVerb(v) && (namespace == "" || r.coversNamespace(namespace))
	})
}

// MayRenew reports whether the caller may renew the leases whose secrets it has. Any rule suffices with a token or a
// certificate. Other callers must be allowed to take some lock, or a job whose grant was removed would keep its locks
// through a rule that it shares with others, such as one for Anyone.
func (c *Caller) MayRenew() bool {
	if proof := c.Proof(); proof == JWTProof || proof == NoProof {
		return c.MaySome(Lock, "")
	}
	return len(c.Rules) > 0
}

// ReadPrefix returns how the names of all locks of a namespace begin that the caller may read.
func (c *Caller) ReadPrefix(namespace string) string {
	var prefix string
	found := false
	for _, r := range c.Rules {
		if !r.includesVerb(Read) || !r.coversNamespace(namespace) {
			continue
		}
		start := strings.TrimSuffix(r.LockName, "*")
		if !found {
			prefix, found = start, true
		}
		for !strings.HasPrefix(start, prefix) || !utf8.ValidString(prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	return prefix
}

// matchesName reports whether a name is the pattern, or begins with it if that ends with "*".
func matchesName(pattern, name string) bool {
	if start, isStart := strings.CutSuffix(pattern, "*"); isStart {
		return strings.HasPrefix(name, start)
	}
	return pattern == name
}

type callerKey struct{}

// WithCaller returns a context for the requests of a caller.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller of WithCaller. ok is false without one, and the caller may do
// nothing.
func CallerOf(ctx context.Context) (c Caller, ok bool) {
	c, ok = ctx.Value(callerKey{}).(Caller)
	return c, ok
}
