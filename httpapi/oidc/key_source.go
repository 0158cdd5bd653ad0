package oidc

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"lockd/internal/access"
)

// refreshInterval is the age at which keys are fetched again, and so about how long a withdrawn key still works.
const refreshInterval = 5 * time.Minute

// errNoKeys is the fault of a fetch that has withdrawn all keys. An issuer may mean that, so the set counts.
var errNoKeys = errors.New("the issuer publishes no usable key")

// keySource has the keys of one configuration of an issuer. It keeps them for as long as the issuer is down.
type keySource struct {
	issuer   access.Issuer
	fetcher  *fetcher
	keys     atomic.Pointer[keySet] // never nil; replaced only by a set that differs
	warnings rate.Sometimes

	mu        sync.Mutex
	pending   *fetchAttempt // nil if there is none
	lastBegan time.Time     // of the last attempt
	fetchedAt time.Time     // when the last successful attempt began
	fault     error         // of the last attempt
}

// fetchAttempt is shared by all requests that wait for keys. Its fields may be read once done is closed.
type fetchAttempt struct {
	done  chan struct{}
	began time.Time
	err   error
}

func newKeySource(issuer access.Issuer, f *fetcher) *keySource {
	s := &keySource{issuer: issuer, fetcher: f, warnings: rate.Sometimes{Interval: time.Minute}}
	s.keys.Store(new(keySet))
	if !s.usesDiscovery() {
		if keys, err := parseKeySet(issuer.JWKS); err != nil {
			f.cfg.Logger.Error().Err(err).Str("issuer", issuer.Name).Msg("cannot use the JWKS of an issuer")
		} else {
			s.keys.Store(keys)
		}
	}
	return s
}

func (s *keySource) usesDiscovery() bool { return len(s.issuer.JWKS) == 0 }

// verify checks the signature of a JWT, and returns the set that has its key.
//
// An unknown key may be one that the issuer has just published. Only a fetch that began after the JWT arrived proves
// otherwise, so the request waits for one. Refusing it because the last fetch was recent would let anybody lock out the
// callers of a new key, by sending JWTs with invented key ids.
func (s *keySource) verify(ctx context.Context, jwt *parsedJWT, signatures *signatureGate) (*keySet, error) {
	arrived := time.Now()
	ctx, cancel := context.WithTimeout(ctx, s.fetcher.maxWait)
	defer cancel()
	isUpToDate := !s.usesDiscovery()
	for {
		keys := s.keys.Load()
		isValid, err := signatures.verify(ctx, keys, jwt)
		switch {
		case err != nil:
			return nil, err
		case isValid:
			return keys, nil
		case keys.isOfOtherIssuer(jwt) && isUpToDate:
			return nil, jwt.refuseIssuer()
		case keys.isOfOtherIssuer(jwt): // the cluster's issuer may have a new URL
		case keys.hasKeyOf(jwt), isUpToDate && jwt.keyID == "":
			return nil, refuse("the JWT's signature is not valid")
		case isUpToDate:
			return nil, refuse("the issuer %s has no usable key with the JWT's key id %s",
				s.issuer.Name, quote(jwt.keyID))
		}
		attempt := s.startFetch()
		if ctx.Value(noWaitKey{}) != nil {
			return nil, &KeysUnavailableError{s.issuer.Name}
		}
		select {
		case <-attempt.done:
		case <-ctx.Done():
			return nil, &KeysUnavailableError{s.issuer.Name}
		}
		if attempt.err != nil {
			return nil, &KeysUnavailableError{s.issuer.Name}
		}
		isUpToDate = !attempt.began.Before(arrived)
	}
}

func (s *keySource) refreshIfDue(now time.Time) {
	s.mu.Lock()
	isDue := s.usesDiscovery() && (now.Sub(s.fetchedAt) >= refreshInterval || s.fault == errNoKeys)
	s.mu.Unlock()
	if isDue {
		s.startFetch()
	}
}

// startFetch returns the pending attempt, or else schedules one for the earliest time that the rate limit allows.
func (s *keySource) startFetch() *fetchAttempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pending != nil {
		return s.pending
	}
	attempt := &fetchAttempt{done: make(chan struct{})}
	notBefore := s.lastBegan.Add(s.fetcher.minInterval)
	if err := s.fetcher.start(func(ctx context.Context) { s.fetch(ctx, attempt, notBefore) }); err != nil {
		attempt.err = err // only now, because a running fetch owns the attempt
		close(attempt.done)
		return attempt
	}
	s.pending = attempt
	return attempt
}

func (s *keySource) fetch(ctx context.Context, attempt *fetchAttempt, notBefore time.Time) {
	defer close(attempt.done)
	select {
	case <-time.After(time.Until(notBefore)):
	case <-ctx.Done():
	}
	attempt.began = time.Now()
	var keys *keySet
	keys, attempt.err = s.fetcher.fetchKeys(ctx, &s.issuer)

	s.mu.Lock()
	s.pending = nil
	s.lastBegan = attempt.began
	wasFailing, before := s.fault != nil, s.keys.Load()
	s.fault = attempt.err
	if attempt.err == nil {
		s.fetchedAt = attempt.began
		if !keys.equal(before) {
			s.keys.Store(keys)
		}
		if len(keys.keys) == 0 {
			s.fault = errNoKeys
		}
	}
	fault, after := s.fault, s.keys.Load()
	s.mu.Unlock()

	if ctx.Err() == nil { // else the node is stopping, which says nothing about the issuer
		s.report(before, after, fault, wasFailing)
	}
}

// report logs and counts a fetch.
func (s *keySource) report(before, after *keySet, fault error, wasFailing bool) {
	cfg := &s.fetcher.cfg
	logger := cfg.Logger.With().Str("issuer", s.issuer.Name).Logger()
	for _, id := range before.droppedIn(after) {
		logger.Info().Str("key_id", id).Msg("an issuer has dropped a key; the JWTs that it has signed are refused")
	}
	if after != before {
		for _, reason := range after.ignored {
			logger.Warn().Str("reason", reason).Msg("a key of an issuer is ignored")
		}
	}
	warnOfNoKeys := func() { logger.Warn().Err(fault).Msg("an issuer has no keys; all its JWTs are refused") }
	switch {
	case fault == errNoKeys && after != before:
		warnOfNoKeys()
	case fault == errNoKeys:
		s.warnings.Do(warnOfNoKeys)
	case fault != nil:
		s.warnings.Do(func() {
			logger.Warn().Err(fault).Msg("cannot fetch the keys of an issuer; those that are known still work")
		})
	case after != before || wasFailing:
		logger.Info().Int("keys", len(after.keys)).Msg("fetched the keys of an issuer")
	}
	if cfg.CountFetch != nil {
		cfg.CountFetch(s.issuer.Name, fault == nil)
	}
}
