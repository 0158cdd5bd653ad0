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
	beganAt   time.Duration // on the client's clock
	lockDelay time.Duration // the locks stay closed to others for this long after beganAt, if it is more than 0
	report    report
}

// lockDelayAt returns the lock-delay for a request that is sent at a time, or "" for none. A delay begins when the
// cluster applies it, so an outage would otherwise lengthen a Hold. Retries within one second have the same body.
func (o *releaseOptions) lockDelayAt(now time.Duration) string {
	if left := o.lockDelay - (now - o.beganAt).Truncate(time.Second); left > 0 {
		return left.String()
	}
	return ""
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
		return c.releaseByBody(ctx, names, tokens, lease, o)
	}
	var errs []error
	for i, name := range names { // one of them may have been taken away
		body := releaseBody{Lease: lease, Token: tokens[i]}
		errs = append(errs, c.sendRelease(ctx, *newLockRequest(name, "release", rand.Text(), nil), body, o, nil))
	}
	return errors.Join(errs...)
}

// releaseRest releases whatever a lease still holds. With a lock-delay, that can only be the named locks.
func (c *Client) releaseRest(ctx context.Context, names []api.LockName, lease string, o releaseOptions) error {
	if o.lockDelay > 0 {
		return c.release(ctx, names, make([]uint64, len(names)), lease, o)
	}
	return c.sendRelease(ctx, newMultilockRelease(), releaseBody{Lease: lease}, o, nil)
}

func newMultilockRelease() Request {
	return Request{Method: http.MethodPost, Path: "/v1/multilock/release", IdempotencyKey: rand.Text()}
}

// releaseByBody releases locks without putting their names in the path, and fails like a release by path.
func (c *Client) releaseByBody(
	ctx context.Context, names []api.LockName, tokens []uint64, lease string, o releaseOptions,
) error {
	body := releaseBody{Lease: lease, Locks: make([]api.GrantedLock, len(names))}
	for i, name := range names {
		body.Locks[i] = api.GrantedLock{LockName: name, Token: tokens[i]}
	}
	r := newMultilockRelease()
	r.namespace = names[0].Namespace
	var result struct {
		NotHeld []api.LockName `json:"not_held"`
	}
	if err := c.sendRelease(ctx, r, body, o, &result); err != nil || len(result.NotHeld) == 0 {
		return err
	}
	detail := "the lease does not hold " + describeNames(result.NotHeld)
	return &Error{api.Problem{Status: http.StatusConflict, Code: api.NotHolder, Detail: detail}}
}

// sendRelease sends a release with its options until a node succeeds or refuses, or until ctx ends. It leaves out the
// report if that may be why it was refused. The key stays the same, because one node may have carried out the first
// request before the proxy of another refused its retry.
func (c *Client) sendRelease(ctx context.Context, r Request, body releaseBody, o releaseOptions, answer any) error {
	send := func() error {
		body.LockDelay, body.report = o.lockDelayAt(c.clock()), o.report
		attempt := r
		attempt.Body, attempt.isForHolder = body, true
		return c.sendHedged(ctx, &attempt, answer)
	}
	err := c.retry(ctx, send)
	if o.report.isSet() && mayBeRefusedReport(err) {
		o.report = report{}
		err = c.retry(ctx, send)
	}
	if o.lockDelay > 0 && codeOf(err) == api.IdempotencyMismatch {
		return nil // only a success stores its key (R8), so an attempt with a longer delay has released the lock
	}
	return err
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
