package oidc

import (
	"fmt"
	"strconv"

	"lockd/internal/access"
)

// RefusedError says why a JWT is not accepted. It never contains the JWT.
type RefusedError struct {
	reason string
	// IsForeign is set if nothing shows that the text is meant for this cluster: it is no JWT with an asymmetric
	// signature, or has another issuer or audience.
	IsForeign bool
	// IsUntimely is set if the JWT has expired, or is not valid yet. Its signature has not been verified.
	IsUntimely bool
}

func (e *RefusedError) Error() string { return e.reason }

func refuse(format string, args ...any) error {
	return &RefusedError{reason: fmt.Sprintf(format, args...)}
}

func refuseForeign(format string, args ...any) error {
	return &RefusedError{reason: fmt.Sprintf(format, args...), IsForeign: true}
}

func refuseUntimely(format string, args ...any) error {
	return &RefusedError{reason: fmt.Sprintf(format, args...), IsUntimely: true}
}

// KeysUnavailableError is returned if a JWT's key is unknown and the issuer's keys cannot be fetched. The cause is only
// in the log, because it may describe the node's network and the caller is unknown.
type KeysUnavailableError struct{ issuer string }

func (e *KeysUnavailableError) Error() string {
	return fmt.Sprintf("this node does not know the JWT's key, and cannot fetch the keys of the issuer %s; "+
		"its log has the reason", e.issuer)
}

// quote makes a text from a JWT or an issuer fit for a message. It leaves every valid name whole.
func quote(text string) string {
	if len(text) > access.MaxJWTNameBytes {
		return strconv.Quote(text[:access.MaxJWTNameBytes]) + "..."
	}
	return strconv.Quote(text)
}
