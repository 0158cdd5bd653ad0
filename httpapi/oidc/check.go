package oidc

import (
	"fmt"
	"net/url"
)

// CheckURL returns an error unless an issuer may have this URL: it needs https, except on loopback.
func CheckURL(u *url.URL) error { return checkURL(nil, u) }

// CheckJWKS returns an error unless a JWKS has a key with which a Verifier would verify JWTs.
func CheckJWKS(document []byte) error {
	set, err := parseKeySet(document)
	if err == nil && len(set.keys) == 0 {
		err = fmt.Errorf("it has no public signing key of the types RSA (%d bits or more), EC or Ed25519", minRSABits)
	}
	return err
}
