package access

import (
	"context"
	"time"
)

// IdempotencyKey makes a change of tokens, rules or keys take effect once. It travels in the context of one request,
// and unlike the other values of this package it must not be shared: the service writes First.
type IdempotencyKey struct {
	Hash     []byte // identifies the request
	BodyHash []byte // of its meaning; another one with the same Hash is refused
	// Seed is random, and the cluster stores it with the key. The secret of a new token or invitation is derived from
	// it and from parts of the request that the cluster does not store.
	Seed []byte
	// Refusal, if set, is why the request cannot be carried out now. The cause may be its own first attempt, as with a
	// token that it has revoked. The service then changes nothing, and returns Refusal unless it knows the key.
	Refusal error

	// First is set by the service if an earlier request with this key has taken effect.
	First *FirstAttempt
}

// FirstAttempt has what is needed to respond to a retry as to the request that took effect.
type FirstAttempt struct {
	Seed  []byte
	Token *Token // the token that it created, as it is now, or nil
	// InvitationHash and InvitationExpiresAt describe the invitation that it created, if any.
	InvitationHash      SecretHash
	InvitationExpiresAt time.Time
}

type idempotencyContextKey struct{}

// WithIdempotencyKey returns a context for one change. key may be nil.
func WithIdempotencyKey(ctx context.Context, key *IdempotencyKey) context.Context {
	return context.WithValue(ctx, idempotencyContextKey{}, key)
}

// IdempotencyKeyOf returns the key of WithIdempotencyKey, or nil.
func IdempotencyKeyOf(ctx context.Context) *IdempotencyKey {
	key, _ := ctx.Value(idempotencyContextKey{}).(*IdempotencyKey)
	return key
}
