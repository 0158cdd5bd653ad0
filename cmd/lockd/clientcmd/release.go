package clientcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/longlease"
)

// maxLockDelay is the greatest lock-delay of a release.
const maxLockDelay = 24 * time.Hour

// releaseCommand is lockd release: it ends the lease with all its locks.
func releaseCommand(f *pflag.FlagSet) cli.RunFunc {
	c := new(call)
	c.BindFlags(f)
	delay := f.Duration("lock-delay", 0,
		"after the release, give the locks to nobody else for this `time`, up to 24h; it replaces the minimum hold "+
			"of a lease from the REST API, so 0 ends that")
	var status statusText
	f.Var(&status, "exit-status",
		"record this exit `status` of the work in the locks' history; 0: a success; anything but 0 to 255 "+
			"counts as 255")
	return c.withLease(func(ctx context.Context, secret string) error {
		if *delay < 0 || *delay > maxLockDelay {
			return cli.Usagef("--lock-delay %v is not from 0 to %v", *delay, maxLockDelay)
		}
		// A script's exit trap also runs after its own acquire was refused. The lease is then still the inherited one,
		// and the job around the script would continue without its lock.
		isInUse, err := isLeaseOfActiveRun(secret)
		if err != nil {
			return err
		}
		if isInUse {
			cmdline.Warnf(c.Stderr,
				"nothing was released: %s belongs to a lockd run, which releases it when its command exits",
				leaseVariable)
			return c.Print(api.Revocation{Released: []api.GrantedLock{}}, func(io.Writer) {})
		}
		var givenDelay *time.Duration
		if c.Flags.Changed("lock-delay") {
			givenDelay = delay
		}
		if c.Flags.Changed("exit-status") {
			ended, err := parseOutcome(string(status))
			if err != nil {
				cmdline.Warnf(c.Stderr, "--exit-status: %v", err)
			}
			return c.explainUnreleased(ctx, secret, c.releaseAndRevoke(ctx, secret, givenDelay, &ended))
		}
		if givenDelay != nil {
			return c.explainUnreleased(ctx, secret, c.releaseAndRevoke(ctx, secret, givenDelay, nil))
		}
		text, err := c.revokeLease(ctx, secret, nil)
		if err != nil {
			return c.explainUnreleased(ctx, secret, err)
		}
		return c.Print(text, func(io.Writer) {})
	})
}

// explainUnreleased returns the error of a release, which may be nil. A node responds to a wrong secret as to a lease
// that has ended, from which its owner would conclude that the locks are free.
func (c *call) explainUnreleased(ctx context.Context, secret string, releaseErr error) error {
	problem, isProblem := errors.AsType[*client.Error](releaseErr)
	if !isProblem || problem.Code != api.LeaseNotFound {
		return releaseErr
	}
	l, err := c.readOwnLease(ctx, secret)
	if err != nil {
		// The node advises a new lease, which is of no use to a caller that wants none.
		problem.Detail = `lease not found, so nothing was released: it has expired, was released or taken away, ` +
			`or its secret is wrong; "lockd history NAME" shows what became of its lock`
		return releaseErr
	}
	state := "still exists"
	if longlease.IsLong(&l.LeaseState) {
		state += " as " + longlease.Describe(time.Now(), l.ExpiresInMillis)
	}
	if len(l.Locks) > 0 && l.Locks[0].Lock != "" { // else the caller may not read it
		state += ", and holds " + summarizeLocks(l.Locks)
	}
	return fmt.Errorf(`nothing was released: the lease %s. The secret in %s is damaged, or its lease key was rotated; `+
		`use "lockd leases end %s"`, state, leaseVariable, leaseID(secret))
}

// releaseAndRevoke releases all locks of a lease with a lock-delay, an outcome or both, which a revocation cannot
// carry. Then it ends the lease. Like any release, it needs no more than the secret. After a failure, the command can
// be retried. A nil delay leaves a minimum hold as it is.
func (c *call) releaseAndRevoke(ctx context.Context, secret string, delay *time.Duration, ended *outcome) error {
	released, releaseErr := c.releaseAll(ctx, secret, delay, ended)
	// A revocation can succeed where a release fails, as when one of the locks' groups is down. It may lose the
	// outcome, but not a lock-delay.
	if releaseErr != nil && (delay != nil || ctx.Err() != nil) {
		return releaseErr
	}
	var rest api.Revocation
	_, err := c.revokeLease(ctx, secret, &rest)
	switch {
	case err != nil && releaseErr != nil:
		return releaseErr
	case err != nil && !hasCode(err, api.LeaseNotFound): // a one-shot lease ends with its last lock
		return err
	case rest.Count() > 0 && delay != nil && *delay > 0:
		return fmt.Errorf("released %s without the lock-delay: the lease did not list them",
			cli.CountedNoun(uint64(rest.Count()), "lock", "locks"))
	case releaseErr != nil:
		cmdline.Warnf(c.Stderr, "the locks are released, but their history may lack the exit status: %v", releaseErr)
	}
	count := released.Count() + rest.Count()
	released.Released = append(released.Released, rest.Released...)
	if count > len(released.Released) {
		released.ReleasedCount = count
	}
	return c.Print(released, func(io.Writer) {})
}

func (c *call) releaseAll(ctx context.Context, secret string, delay *time.Duration, ended *outcome) (
	api.Revocation, error,
) {
	body := api.ReleaseRequest{Lease: secret}
	if delay != nil {
		body.LockDelay = delay.String()
	}
	released := api.Revocation{Released: []api.GrantedLock{}}
	request := client.Request{Method: http.MethodPost, Path: "/v1/multilock/release", IdempotencyKey: rand.Text()}
	err := sendRelease(body, ended, func(body api.ReleaseRequest) error {
		request.Body = body
		_, err := c.Ask(ctx, request, &released)
		return err
	})
	if hasCode(err, api.NotHolder) { // the lease has no locks
		err = nil
	}
	return released, err
}

func hasCode(err error, code api.ProblemCode) bool {
	problem, isProblem := errors.AsType[*client.Error](err)
	return isProblem && problem.Code == code
}
