package httpapi

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"net/http"

	"lockd/internal/access"
)

// accessRequest is a request that changes tokens, rules or keys, once if it has an Idempotency-Key.
//
// A retry must get the secret of the token or invitation that the first attempt created, at any node, but the cluster
// stores no secrets. So a secret is an HMAC of what only the caller has, its key and its Authorization header, under a
// random seed that only the cluster has.
type accessRequest struct {
	ctx        context.Context        // for the Service; it carries key
	key        *access.IdempotencyKey // nil without the header
	seed       []byte
	callerPart []byte
}

// newAccessRequest reads the Idempotency-Key. meaning is the parsed body, with its defaults filled in.
func (rc *requestContext) newAccessRequest(r *http.Request, meaning ...string) (*accessRequest, error) {
	hashes, err := rc.idempotencyKey(r, func() []byte { return joinUnambiguously(meaning...) })
	if err != nil {
		return nil, err
	}
	req := &accessRequest{}
	if hashes != nil {
		req.key = &access.IdempotencyKey{Hash: hashes.CanonicalHash, BodyHash: hashes.CanonicalBodyHash}
	}
	req.ctx = access.WithIdempotencyKey(r.Context(), req.key)
	return req, nil
}

// newSecretRequest is newAccessRequest for a request that creates a secret. The Authorization header is a part of its
// meaning, because a retry with another one could not derive the same secret.
func (rc *requestContext) newSecretRequest(r *http.Request, meaning ...string) (*accessRequest, error) {
	authorization := r.Header.Get("Authorization")
	req, err := rc.newAccessRequest(r, append([]string{authorization}, meaning...)...)
	if err != nil {
		return nil, err
	}
	req.seed = make([]byte, sha256.Size)
	rand.Read(req.seed) // never fails
	if req.key != nil {
		text, _ := parseIdempotencyKey(r.Header.Get(idempotencyHeader)) // newAccessRequest has checked it
		req.key.Seed, req.callerPart = req.seed, joinUnambiguously(text, authorization)
	}
	return req, nil
}

// first returns the earlier attempt that took effect, once the Service has found one, or nil.
func (req *accessRequest) first() *access.FirstAttempt {
	if req.key == nil {
		return nil
	}
	return req.key.First
}

// secret returns the 32 random bytes of the new token or invitation: those of the first attempt, once it is known.
func (req *accessRequest) secret() []byte {
	seed := req.seed
	if first := req.first(); first != nil {
		seed = first.Seed
	}
	mac := hmac.New(sha256.New, seed)
	mac.Write(req.callerPart)
	return mac.Sum(nil)
}

// refuseUnlessRetry returns refusal, unless an earlier attempt of the request has taken effect. It changes nothing.
func (s *Server) refuseUnlessRetry(req *accessRequest, refusal error) (nodes []string, err error) {
	if req.key == nil {
		return nil, refusal
	}
	req.key.Refusal = refusal
	nodes, err = s.service.ChangeAccess(req.ctx, access.Change{})
	if err == nil && req.first() == nil {
		return nil, refusal
	}
	return nodes, err
}
