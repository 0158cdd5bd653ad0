package client

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"time"

	"lockd/api"
)

// releaseOptions apply to every request of one release.
type releaseOptions struct {
	lockDelay time.Duration // the locks stay closed to others for this long, if it is more than 0
	report    report
}

// releaseBody is the body of both release routes.
type releaseBody struct {
	Lease     string            `json:"lease"`
	Token     uint64            `json:"token,omitzero"`
	Locks     []api.GrantedLock `json:"locks,omitzero"`
	LockDelay string            `json:"lock_delay,omitzero"`
	report
}

// release releases the grants of a one-shot lease. The keys make a retry succeed if the first response was lost.
// Without the tokens, a late copy could end a newer grant.
func (c *Client) release(
	ctx context.Context, names []api.LockName, tokens []uint64, lease string, o releaseOptions,
) error {
	if o.lockDelay <= 0 && (len(names) > 1 || !survivesProxies(names[0])) {
		return c.releaseByBody(ctx, names, tokens, lease, o.report)
	}
	var errs []error
	for i, name := range names { // one of them may have been taken away
		body := releaseBody{Lease: lease, Token: tokens[i], report: o.report}
		if o.lockDelay > 0 {
			body.LockDelay = o.lockDelay.String()
		}
		errs = append(errs, c.sendRelease(ctx, *newLockRequest(name, "release", rand.Text(), nil), body, nil))
	}
	return errors.Join(errs...)
}

// releaseRest releases whatever a lease still holds. With a lock-delay, that can only be the named locks.
func (c *Client) releaseRest(ctx context.Context, names []api.LockName, lease string, o releaseOptions) error {
	if o.lockDelay > 0 {
		return c.release(ctx, names, make([]uint64, len(names)), lease, o)
	}
	return c.sendRelease(ctx, newMultilockRelease(), releaseBody{Lease: lease, report: o.report}, nil)
}

func newMultilockRelease() Request {
	return Request{Method: http.MethodPost, Path: "/v1/multilock/release", IdempotencyKey: rand.Text()}
}

// releaseByBody releases locks without putting their names in the path, and fails like a release by path.
func (c *Client) releaseByBody(
	ctx context.Context, names []api.LockName, tokens []uint64, lease string, report report,
) error {
	body := releaseBody{Lease: lease, Locks: make([]api.GrantedLock, len(names)), report: report}
	for i, name := range names {
		body.Locks[i] = api.GrantedLock{LockName: name, Token: tokens[i]}
	}
	r := newMultilockRelease()
	r.namespace = names[0].Namespace
	var result struct {
		NotHeld []api.LockName `json:"not_held"`
	}
	if err := c.sendRelease(ctx, r, body, &result); err != nil || len(result.NotHeld) == 0 {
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
