package oidc

import (
	"bytes"
	"crypto"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/go-jose/go-jose/v4"
)

const (
	// maxKeys bounds the work for a JWT that names no key, for which each one is tried.
	maxKeys    = 100
	minRSABits = 2048
)

// keySet has the usable keys of a JWKS. It is immutable.
type keySet struct {
	document []byte
	keys     []jose.JSONWebKey
	ignored  []string // why each other signing key is unusable
	// issuerURL is the claim iss of the JWTs that the keys verify. It is empty if the policy has the issuer's URL.
	issuerURL string
}

// parseKeySet ignores the keys that it cannot use, as RFC 7517 recommends, so that an issuer can add new kinds.
func parseKeySet(document []byte) (*keySet, error) {
	var jwks struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(bytes.TrimPrefix(document, []byte("\ufeff")), &jwks); err != nil {
		return nil, fmt.Errorf("not a JWKS: %w", err)
	}
	if jwks.Keys == nil {
		return nil, errors.New(`not a JWKS: it has no array "keys"`)
	}
	if len(jwks.Keys) > maxKeys {
		return nil, fmt.Errorf("the JWKS has %d keys, and the limit is %d", len(jwks.Keys), maxKeys)
	}
	set := &keySet{document: document}
	for i, raw := range jwks.Keys {
		var key jose.JSONWebKey
		switch err := key.UnmarshalJSON(raw); {
		case err != nil:
			set.ignored = append(set.ignored, fmt.Sprintf("key number %d is malformed or of an unknown type", i+1))
		case canVerify(&key):
			set.keys = append(set.keys, key)
		case key.Use != "enc":
			set.ignored = append(set.ignored, fmt.Sprintf(
				"the key %s is no public signing key, or an RSA key of less than %d bits", quote(key.KeyID), minRSABits))
		}
	}
	return set, nil
}

func canVerify(key *jose.JSONWebKey) bool {
	if public, isRSA := key.Key.(*rsa.PublicKey); isRSA && public.N.BitLen() < minRSABits {
		return false
	}
	return key.IsPublic() && key.Valid() && (key.Use == "" || key.Use == "sig")
}

func (s *keySet) equal(other *keySet) bool {
	return bytes.Equal(s.document, other.document) && s.issuerURL == other.issuerURL
}

// isOfOtherIssuer reports whether a JWT names another issuer than the one that has come with the keys.
func (s *keySet) isOfOtherIssuer(jwt *parsedJWT) bool {
	return s.issuerURL != "" && s.issuerURL != jwt.claims.Issuer
}

// verifies reports whether one of the keys has signed a JWT of their issuer.
func (s *keySet) verifies(jwt *parsedJWT) bool {
	if s.isOfOtherIssuer(jwt) { // two clusters can share a key
		return false
	}
	return slices.ContainsFunc(s.keys, func(key jose.JSONWebKey) bool {
		hasOtherID := jwt.keyID != "" && key.KeyID != "" && key.KeyID != jwt.keyID
		hasOtherAlgorithm := key.Algorithm != "" && key.Algorithm != jwt.algorithm
		if hasOtherID || hasOtherAlgorithm {
			return false
		}
		_, err := jwt.signed.Verify(key.Key)
		return err == nil
	})
}

// hasKeyOf reports whether a JWT names one of the keys.
func (s *keySet) hasKeyOf(jwt *parsedJWT) bool {
	return jwt.keyID != "" &&
		slices.ContainsFunc(s.keys, func(key jose.JSONWebKey) bool { return key.KeyID == jwt.keyID })
}

// droppedIn returns the ids of the keys that a later set lacks. An id may be empty.
func (s *keySet) droppedIn(later *keySet) (ids []string) {
	for _, key := range s.keys {
		// All public keys of the standard library have this method, and canVerify admits no others.
		public := key.Key.(interface{ Equal(crypto.PublicKey) bool })
		if !slices.ContainsFunc(later.keys, func(other jose.JSONWebKey) bool { return public.Equal(other.Key) }) {
			ids = append(ids, key.KeyID[:min(len(key.KeyID), maxIDBytes)])
		}
	}
	return ids
}
