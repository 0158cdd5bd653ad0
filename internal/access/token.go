package access

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"strings"
	"time"
)

// TokenIDLength is the length of a TokenID.
const TokenIDLength = 8

// Lengths of the parts of a token, in bytes before their encoding and in characters after.
const (
	tokenIDBytes   = 5
	secretBytes    = 20
	secretLength   = 32
	checksumLength = 7
)

const tokenPrefix = "lockd_"

var tokenEncoding = base32.NewEncoding("0123456789abcdefghijklmnopqrstuv").WithPadding(base32.NoPadding)

// TokenID is the public part of a token, which stands in logs.
type TokenID string

// SecretHash is the SHA-256 of a whole token. The cluster stores only this.
type SecretHash [sha256.Size]byte

// TokenRandomBytes is how many random bytes NewToken needs.
const TokenRandomBytes = tokenIDBytes + secretBytes

// NewToken returns a token "lockd_ID_SECRETCRC" with its id and its hash. The checksum lets
// scanners of repositories recognize tokens.
func NewToken(random [TokenRandomBytes]byte) (token string, id TokenID, hash SecretHash) {
	id = TokenID(tokenEncoding.EncodeToString(random[:tokenIDBytes]))
	token = tokenPrefix + string(id) + "_" + tokenEncoding.EncodeToString(random[tokenIDBytes:])
	token += checksumOf(token)
	return token, id, sha256.Sum256([]byte(token))
}

// ParseToken returns the id and the hash of a token. ok is false if the text is no token, or
// was copied wrongly.
func ParseToken(text string) (id TokenID, hash SecretHash, ok bool) {
	const length = len(tokenPrefix) + TokenIDLength + 1 + secretLength + checksumLength
	rest, hasPrefix := strings.CutPrefix(text, tokenPrefix)
	if !hasPrefix || len(text) != length || rest[TokenIDLength] != '_' || checksumOf(text[:length-checksumLength]) != text[length-checksumLength:] {
		return "", hash, false
	}
	return TokenID(rest[:TokenIDLength]), sha256.Sum256([]byte(text)), true
}

// IsToken reports whether a text looks like a token, whole or not.
func IsToken(text string) bool { return strings.HasPrefix(text, tokenPrefix) }

func checksumOf(text string) string {
	return tokenEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE([]byte(text))))
}

// Invitation lets processes become nodes of the cluster.
type Invitation struct {
	Hash      SecretHash // of its text
	Node      string     // the name that the new node must have
	Uses      int
	ExpiresAt time.Time
}

const invitationPrefix = "lockdj_"

// InvitationRandomBytes is how many random bytes NewInvitation needs.
const InvitationRandomBytes = secretBytes

// NewInvitation returns the text "lockdj_AUTHORITY_SECRET" of an invitation. The first part is
// the hash of the public key of the cluster's authority.
func NewInvitation(authority [sha256.Size]byte, random [InvitationRandomBytes]byte) string {
	return invitationPrefix + tokenEncoding.EncodeToString(authority[:]) + "_" + tokenEncoding.EncodeToString(random[:])
}

// HashInvitation returns the hash by which the cluster knows an invitation.
func HashInvitation(text string) SecretHash { return sha256.Sum256([]byte(text)) }

// ParseInvitation returns the authority that a process must find before it sends the text of
// an invitation to anybody.
func ParseInvitation(text string) (authority [sha256.Size]byte, err error) {
	rest, hasPrefix := strings.CutPrefix(text, invitationPrefix)
	hash, secret, _ := strings.Cut(rest, "_")
	raw, err := tokenEncoding.DecodeString(hash)
	if err != nil || !hasPrefix || len(raw) != len(authority) || len(secret) != secretLength {
		return authority, errors.New("not a whole invitation: give the word that begins with " + invitationPrefix +
			" from the output of lockd access invite")
	}
	return [sha256.Size]byte(raw), nil
}

// LeaseKey is a key with which a cluster proves the secrets of leases.
type LeaseKey struct {
	Number uint64 // 0 for the first key of a cluster; newer ones have greater numbers
	Secret []byte
	// Leases is set for a key from a backup, which proves only the leases that were restored with it.
	Leases LeaseSet
	// HasNoGrace is set for such a key until a rotation gives it an end.
	HasNoGrace bool
}

// LeaseKeys are the keys that a cluster accepts. They are never changed in place.
type LeaseKeys struct {
	Newest LeaseKey   // which proves all new secrets
	Old    []LeaseKey // that are still accepted
}
