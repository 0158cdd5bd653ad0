package access

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
)

// The secret of a declared token is made by another program, such as openssl or Terraform, so it has neither an id nor
// a checksum. It has only letters and digits after its prefix. It then needs no escaping in a URL or a shell, and
// package redact can tell it from other words that begin with the prefix, such as the names of metrics.

// The bounds of a declared secret's length, without its prefix.
const (
	minDeclaredLength = 32
	maxDeclaredLength = 256
)

// ParseDeclaredSecret returns the id and the hash of a declared token. The id is derived from the secret, so all nodes
// agree on it. The error can follow the name of the secret's file, and quotes nothing.
func ParseDeclaredSecret(text string) (id TokenID, hash SecretHash, err error) {
	random, hasPrefix := strings.CutPrefix(text, tokenPrefix)
	_, _, isStored := ParseToken(text)
	switch {
	case text == "":
		return "", hash, errors.New("is empty")
	case !hasPrefix:
		return "", hash, errors.New("must begin with " + tokenPrefix + ", in a file of plain ASCII")
	case isStored:
		return "", hash, errors.New("has a token that a cluster has created, which works without being declared")
	case strings.ContainsFunc(random, isNeitherLetterNorDigit):
		return "", hash, errors.New("must have only A-Z, a-z and 0-9 after " + tokenPrefix + ", on one line")
	case len(random) < minDeclaredLength || len(random) > maxDeclaredLength:
		return "", hash, fmt.Errorf("must have from %d to %d random characters after %s, not %d",
			minDeclaredLength, maxDeclaredLength, tokenPrefix, len(random))
	}
	hash = sha256.Sum256([]byte(text))
	public := sha256.Sum256(hash[:]) // so that logs contain no part of what a node compares
	return TokenID(tokenEncoding.EncodeToString(public[:tokenIDBytes])), hash, nil
}

func isNeitherLetterNorDigit(r rune) bool {
	return (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
}

// parseAnyToken is ParseToken for stored and declared tokens.
func parseAnyToken(text string) (id TokenID, hash SecretHash, ok bool) {
	if id, hash, ok = ParseToken(text); ok {
		return id, hash, true
	}
	id, hash, err := ParseDeclaredSecret(text)
	return id, hash, err == nil
}
