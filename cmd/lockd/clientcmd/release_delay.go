package clientcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"lockd/api"
	"lockd/client"
)

// maxLockDelay is the greatest lock-delay of a release.
const maxLockDelay = 24 * time.Hour

// releaseWithDelay releases the locks of a lease one by one, because only that route takes a lock-delay, and then ends
// the lease. After a failure, the remaining locks are still held, and the command can be retried.
func (c *call) releaseWithDelay(ctx context.Context, secret, path string, delay time.Duration) error {
	// Unlike a release, reading the lease needs a caller. An anonymous one could see only a part of the locks.
	if err := c.nodes.github.start(ctx); err != nil {
		return err
	}
	var lease struct {
		Locks []api.GrantedLock `json:"locks"`
	}
	if err := c.read(ctx, path, &lease); err != nil {
		return err
	}
	for _, l := range lease.Locks {
		release := client.Request{
			Method: http.MethodPost, Lock: l.LockName, Path: "/release", IdempotencyKey: rand.Text(),
			Body: api.ReleaseRequest{Lease: secret, Token: l.Token, LockDelay: delay.String()},
		}
		if _, err := c.ask(ctx, release, nil); err != nil {
			return fmt.Errorf("release %s/%s: %w", l.Namespace, l.Lock, err)
		}
	}
	var rest api.Revocation
	_, err := c.ask(ctx, client.Request{Method: http.MethodDelete, Path: path, IdempotencyKey: rand.Text()}, &rest)
	problem, isProblem := errors.AsType[*client.Error](err)
	hasEnded := isProblem && problem.Code == api.LeaseNotFound // a one-shot lease ends with its last lock
	switch {
	case err != nil && !hasEnded:
		return err
	case rest.Count() > 0:
		return fmt.Errorf("released %s without the lock-delay: the lease did not list them",
			countedNoun(uint64(rest.Count()), "lock", "locks"))
	}
	return c.print(api.Revocation{Released: append([]api.GrantedLock{}, lease.Locks...)}, func(io.Writer) {})
}
