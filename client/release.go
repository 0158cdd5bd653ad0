package client

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"time"

	"lockd/api"
)

// release releases the grants of a one-shot lease. They stay closed to others for lockDelay, if that is more than 0.
// The keys make a retry succeed if the first response was lost. Without the tokens, a late copy could end a newer
// grant.
func (c *Client) release(
	ctx context.Context, names []api.LockName, tokens []uint64, lease string, lockDelay time.Duration,
) error {
	if lockDelay <= 0 && (len(names) > 1 || !survivesProxies(names[0])) {
		return c.releaseByBody(ctx, names, tokens, lease)
	}
	var errs []error
	for i, name := range names { // one of them may have been taken away
		body := &api.ReleaseRequest{Lease: lease, Token: tokens[i]}
		if lockDelay > 0 {
			body.LockDelay = lockDelay.String()
		}
		errs = append(errs, c.sendUntilAnswered(ctx, newLockRequest(name, "release", rand.Text(), body), nil))
	}
	return errors.Join(errs...)
}

// releaseRest releases whatever a lease still holds. With a lockDelay, that can only be the named locks.
func (c *Client) releaseRest(ctx context.Context, names []api.LockName, lease string, lockDelay time.Duration) error {
	if lockDelay > 0 {
		return c.release(ctx, names, make([]uint64, len(names)), lease, lockDelay)
	}
	return c.sendUntilAnswered(ctx, newMultilockRelease(&api.ReleaseRequest{Lease: lease}), nil)
}

func newMultilockRelease(body any) *Request {
	return &Request{Method: http.MethodPost, Path: "/v1/multilock/release", IdempotencyKey: rand.Text(), Body: body}
}

// releaseByBody releases locks without putting their names in the path, and fails like a release by path.
func (c *Client) releaseByBody(ctx context.Context, names []api.LockName, tokens []uint64, lease string) error {
	locks := make([]api.GrantedLock, len(names))
	for i, name := range names {
		locks[i] = api.GrantedLock{LockName: name, Token: tokens[i]}
	}
	r := newMultilockRelease(map[string]any{"lease": lease, "locks": locks})
	r.namespace = names[0].Namespace
	var result struct {
		NotHeld []api.LockName `json:"not_held"`
	}
	if err := c.sendUntilAnswered(ctx, r, &result); err != nil || len(result.NotHeld) == 0 {
		return err
	}
	detail := "the lease does not hold " + describeNames(result.NotHeld)
	return &Error{api.Problem{Status: http.StatusConflict, Code: api.NotHolder, Detail: detail}}
}

// tokensOf returns the token of each of count locks.
func tokensOf(grant *api.Grant, count int) []uint64 {
	if count == 1 && len(grant.Grants) == 0 {
		return []uint64{grant.Token}
	}
	tokens := make([]uint64, count)
	for i, granted := range grant.Grants[:min(len(grant.Grants), count)] {
		tokens[i] = granted.Token
	}
	return tokens
}
