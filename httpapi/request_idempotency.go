package httpapi

import (
	"crypto/sha256"
	"encoding/binary"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

const (
	idempotencyHeader      = "Idempotency-Key"
	maxIdempotencyKeyBytes = 128
	keyHashBytes           = 16
	idempotencyHeaderRules = "must be 1 to 128 printable characters, bare or in double quotes, and given once"
)

// idempotencyKey returns the key under which the log remembers this request, or nil if it
// has no Idempotency-Key. The same header value is another key for another method or
// path. meaning returns the parsed request in a form that does not depend on its
// spelling, such as spaces or the order of members.
func (rc *requestContext) idempotencyKey(r *http.Request, meaning func() []byte) (*leasepb.IdempotencyKey, error) {
	key, err := readIdempotencyKey(r)
	if key == "" {
		return nil, err
	}
	method, path := r.Method, rc.matchedRoute.path
	if path == "/v1/leases/revoke" { // one operation has two routes, and its keys are stored under this one
		method, path = http.MethodDelete, "/v1/leases/{lease}"
	}
	scope := append([]string{rc.caller.Scope(), method, path, key}, rc.pathVars[:]...)
	// New keys are stored under the canonical hashes. The other two cover the request as the client spelled it, and
	// find the keys that v0.1.0 has stored.
	body := rc.body.Bytes()
	if r.URL.RawQuery != "" {
		body = slices.Concat(body, []byte("?"+r.URL.RawQuery))
	}
	return &leasepb.IdempotencyKey{
		Hash:              truncatedHash(joinUnambiguously(rc.caller.Scope(), r.Method, r.URL.EscapedPath(), key)),
		BodyHash:          truncatedHash(body),
		CanonicalHash:     truncatedHash(joinUnambiguously(scope...)),
		CanonicalBodyHash: truncatedHash(meaning()),
	}, nil
}

// readIdempotencyKey returns "" if the request has no valid Idempotency-Key.
func readIdempotencyKey(r *http.Request) (string, error) {
	values := r.Header[idempotencyHeader]
	if len(values) == 0 {
		return "", nil
	}
	key, ok := parseIdempotencyKey(values[0])
	if !ok || len(values) > 1 {
		return "", invalidField(idempotencyHeader, idempotencyHeaderRules)
	}
	return key, nil
}

// joinUnambiguously joins texts with their lengths, so that no two lists of texts give
// the same result.
func joinUnambiguously(texts ...string) []byte { return appendUnambiguously(nil, texts...) }

func appendUnambiguously(joined []byte, texts ...string) []byte {
	for _, text := range texts {
		joined = binary.AppendUvarint(joined, uint64(len(text)))
		joined = append(joined, text...)
	}
	return joined
}

func truncatedHash(of []byte) []byte {
	hash := sha256.Sum256(of)
	return hash[:keyHashBytes]
}

// canonicalCommand encodes a command without the fields that differ in a retry: the time, the new lease id, and the
// wait of a superseding acquire. Its client must use one key for all rounds of a long wait (R33).
func canonicalCommand(cmd *leasepb.Command) []byte {
	meant := &leasepb.Command{Op: cmd.Op}
	if create := cmd.GetCreateLease(); create != nil {
		meant.Op = &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{Namespace: create.Namespace, New: create.New}}
	}
	if cmd.GetAcquire().GetSupersede() {
		anyWait := proto.CloneOf(cmd.GetAcquire())
		anyWait.WaitMs = 0
		meant.Op = &leasepb.Command_Acquire{Acquire: anyWait}
	}
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(meant)
	if err != nil {
		panic("a command cannot be encoded: " + err.Error()) // cannot happen: invalid UTF-8 is refused earlier
	}
	return raw
}

// parseIdempotencyKey accepts a bare key, and the quoted form of the IETF draft (a string
// of RFC 8941). Both forms of one text are the same key.
func parseIdempotencyKey(value string) (string, bool) {
	if strings.HasPrefix(value, `"`) {
		var err error
		if value, err = strconv.Unquote(value); err != nil {
			return "", false
		}
	}
	return value, len(value) <= maxIdempotencyKeyBytes && isPrintable(value)
}
