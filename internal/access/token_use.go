package access

import (
	"regexp"
	"strings"
	"time"
)

// TokenUses says when the nodes of a cluster last accepted each token.
type TokenUses struct {
	Last map[TokenID]time.Time
	// Since is the latest start of a node that has reported. Earlier uses may be missing.
	Since time.Time
	// MissingNodes have not reported.
	MissingNodes []string
}

var (
	tokenIDPattern        = regexp.MustCompile(tokenPrefix + `([0-9a-v]{8})_`)
	declaredSecretPattern = regexp.MustCompile(tokenPrefix + `[0-9A-Za-z]+`)
)

// FindTokenID returns the id of the first token in a text, or "". The secret of a stored token may be damaged or cut
// off, but a declared one then has another id or none.
func FindTokenID(text string) TokenID {
	if match := tokenIDPattern.FindStringSubmatch(text); match != nil {
		return TokenID(strings.Clone(match[1])) // without keeping the secret in memory
	}
	if id, _, err := ParseDeclaredSecret(declaredSecretPattern.FindString(text)); err == nil {
		return id
	}
	return ""
}
