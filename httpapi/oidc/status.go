package oidc

import (
	"context"
	"time"

	"lockd/internal/access"
)

// KeyStatus is what a node knows of an issuer's keys.
type KeyStatus struct {
	Keys      int       // that verify JWTs
	IsPending bool      // no fetch has completed yet
	Fault     error     // of the last fetch
	FetchedAt time.Time // when the issuer last delivered a set, or zero
	IssuerURL string    // that the API server has named; empty without InCluster, and until a fetch succeeds
}

// Status describes the keys of an issuer without waiting.
func (v *Verifier) Status(issuer *access.Issuer) KeyStatus { return v.sourceOf(issuer).status() }

// Fetch fetches the keys of an issuer, unless they are stored with it. It waits for the result for a few seconds, or
// until ctx ends.
func (v *Verifier) Fetch(ctx context.Context, issuer *access.Issuer) KeyStatus {
	s := v.sourceOf(issuer)
	if !s.usesDiscovery() {
		return s.status()
	}
	select {
	case <-s.startFetch().done:
	case <-time.After(v.fetcher.maxWait):
	case <-ctx.Done():
	}
	return s.status()
}

func (s *keySource) status() KeyStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	keys := s.keys.Load()
	return KeyStatus{
		Keys: len(keys.keys), IsPending: s.usesDiscovery() && s.lastBegan.IsZero(),
		Fault: s.fault, FetchedAt: s.fetchedAt, IssuerURL: keys.issuerURL,
	}
}
