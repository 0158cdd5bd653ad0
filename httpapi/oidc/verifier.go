// Package oidc verifies the JWTs of the issuers in a cluster's policy, and fetches their keys.
//
// A JWT only selects one of these issuers and one of its keys. It never decides which URL is fetched or which key is
// trusted: the header fields jku, x5u, jwk and x5c are ignored.
package oidc

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/access"
)

// Config has the settings of a Verifier. All fields are optional.
type Config struct {
	Logger zerolog.Logger
	// CountFetch is called after each attempt to fetch an issuer's keys.
	CountFetch func(issuer string, succeeded bool)
}

// Verifier turns JWTs into callers. Its methods are safe for concurrent use.
type Verifier struct {
	fetcher    *fetcher
	cache      *cache
	signatures *signatureGate

	mu        sync.Mutex
	sources   []*keySource
	lastSweep time.Time
}

// MaintenanceInterval is the longest time that may pass between two calls of Maintain.
const MaintenanceInterval = 30 * time.Second

// New returns a Verifier. The caller must call Close.
func New(cfg Config) *Verifier {
	return &Verifier{fetcher: newFetcher(cfg), cache: newCache(), signatures: newSignatureGate()}
}

// Close cancels the fetches of keys and waits for them. Afterwards, only known keys verify JWTs.
func (v *Verifier) Close() { v.fetcher.close() }

// Verify returns the caller that has a JWT. The error is a *RefusedError, or else ErrBusy or a *KeysUnavailableError
// if it is unknown whether the JWT is valid. Verify waits for the issuer only if the JWT's key is unknown.
func (v *Verifier) Verify(ctx context.Context, p *access.Policy, text string, now time.Time) (access.Caller, error) {
	if known := v.cache.get(text); known != nil && known.hasCurrentKeys() {
		if c, ok := p.Refresh(&known.caller, now); ok {
			return c, nil
		}
		// The full check finds the reason, or accepts the JWT under the issuer's new configuration.
	}
	verified, err := v.verifyUncached(ctx, p, text, now)
	if err != nil {
		return access.Caller{}, err
	}
	// Anybody can get JWTs from a public issuer. Only those with a grant are cached, so the others cannot evict them.
	v.cache.put(verified)
	return verified.caller, nil
}

// MayBeValid reports whether Verify would not refuse a JWT at another time than this node's. It caches nothing, because
// Verify does not check again whether a cached JWT is valid yet.
func (v *Verifier) MayBeValid(ctx context.Context, p *access.Policy, text string, at time.Time) bool {
	_, err := v.verifyUncached(ctx, p, text, at)
	_, isRefused := errors.AsType[*RefusedError](err)
	return !isRefused
}

func (v *Verifier) verifyUncached(
	ctx context.Context, p *access.Policy, text string, now time.Time,
) (*verifiedJWT, error) {
	jwt, err := parseJWT(text)
	if err != nil {
		return nil, err
	}
	issuer, err := v.findIssuer(p, jwt)
	if err != nil {
		return nil, err
	}
	// The claims come first, so that a JWT that no key could make valid causes no fetch.
	subject, err := jwt.checkClaims(issuer, now)
	if err != nil {
		return nil, err
	}
	source := v.sourceOf(issuer)
	keys, err := source.verify(ctx, jwt, v.signatures)
	if err != nil {
		return nil, err
	}
	c, ok := p.CallerWithJWT(issuer, subject, jwt.claims.Expiry.Time())
	if !ok {
		return nil, refuse("the JWT is valid, but no grant covers its name %s: lockd access allow adds one, or "+
			"the access file does", quote(issuer.Name+":"+subject))
	}
	c.JWTID = jwt.id()
	return &verifiedJWT{text: text, caller: c, source: source, keys: keys}, nil
}

// findIssuer returns the issuer whose keys must verify a JWT.
//
// The URL of an issuer with InCluster is unknown until the API server has responded, and can change. Refusing a JWT for
// its URL would then make a holder give up its locks. So such an issuer gets each JWT for its audience that no other
// issuer claims, and its keySource compares the URL.
func (v *Verifier) findIssuer(p *access.Policy, jwt *parsedJWT) (*access.Issuer, error) {
	candidates := p.IssuersWithURL(jwt.claims.Issuer)
	if slices.ContainsFunc(candidates, jwt.hasAudienceOf) {
		return jwt.selectIssuer(candidates)
	}
	for i := range p.Issuers {
		issuer := &p.Issuers[i]
		if !issuer.InCluster {
			continue
		}
		// With the right URL alone, the refusal says which audience the pod must request.
		if jwt.hasAudienceOf(issuer) || v.sourceOf(issuer).keys.Load().issuerURL == jwt.claims.Issuer {
			candidates = append(candidates, issuer)
		}
	}
	return jwt.selectIssuer(candidates)
}

// FormerName returns the caller's name in a JWT that a known key has signed, even if it has expired, or "". It never
// waits. The name gives no rights.
func (v *Verifier) FormerName(p *access.Policy, text string) string {
	jwt, err := parseJWT(text)
	if err != nil {
		return ""
	}
	issuer, err := v.findIssuer(p, jwt)
	if err != nil {
		return ""
	}
	subject, err := jwt.subject(issuer)
	if err != nil || !v.sourceOf(issuer).keys.Load().verifies(jwt) {
		return ""
	}
	return issuer.Name + ":" + subject
}

type noWaitKey struct{}

// WithoutWaiting returns a context in which Verify starts a fetch for an unknown key, but does not wait for it.
func WithoutWaiting(ctx context.Context) context.Context {
	return context.WithValue(ctx, noWaitKey{}, true)
}

func (v *Verifier) sourceOf(issuer *access.Issuer) *keySource {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.sourceOfLocked(issuer)
}

func (v *Verifier) sourceOfLocked(issuer *access.Issuer) *keySource {
	for _, s := range v.sources {
		if s.issuer.HasSameKeys(issuer) {
			return s
		}
	}
	s := newKeySource(*issuer, v.fetcher)
	v.sources = append(v.sources, s)
	return s
}

// Maintain forgets expired JWTs and the issuers that the policy no longer has, and starts to fetch missing and old
// keys: a node to which clients fail over needs them even if the issuer is down by then. It does not wait for the
// network. Call it when the policy changes, and every MaintenanceInterval.
func (v *Verifier) Maintain(p *access.Policy, now time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	before := len(v.sources)
	v.sources = slices.DeleteFunc(v.sources, func(s *keySource) bool {
		return !s.issuer.HasSameKeys(p.FindIssuer(s.issuer.Name))
	})
	hasDropped := len(v.sources) < before
	for i := range p.Issuers {
		v.sourceOfLocked(&p.Issuers[i]).refreshIfDue(now)
	}
	if hasDropped || now.Sub(v.lastSweep) >= MaintenanceInterval {
		v.lastSweep = now
		v.cache.deleteFunc(func(j *verifiedJWT) bool {
			return !now.Before(j.caller.ExpiresAt) || !slices.Contains(v.sources, j.source)
		})
	}
}
