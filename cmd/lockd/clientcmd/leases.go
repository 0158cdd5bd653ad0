package clientcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"os"
	"time"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/longlease"
)

// leaseVariable has the lease that lockd keepalive and lockd release are about.
const leaseVariable = "LOCKD_LEASE"

// withLease returns the function that runs a command for the lease in leaseVariable.
func (c *call) withLease(run func(ctx context.Context, secret string) error) cli.RunFunc {
	c.HasLease = true
	return c.Runnable(func(ctx context.Context) error {
		secret := os.Getenv(leaseVariable)
		if value, isSet := os.LookupEnv(leaseVariable); isSet && value == "" {
			return cli.Usagef("%s is empty, so nothing was done: the lockd acquire that set it got no lock. "+
				`An earlier lease may still hold the lock: "lockd status NAME" shows that, and "lockd take" frees it`,
				leaseVariable)
		}
		if secret == "" {
			return cli.Usagef("%s is not set: assign the output of lockd acquire to it, then export it", leaseVariable)
		}
		secret, err := client.ParseLease(secret)
		if err != nil {
			return cli.Usagef("%s: %w", leaseVariable, err)
		}
		return run(ctx, secret)
	})
}

// keepaliveCommand is lockd keepalive: the TTL of the lease starts anew. It fails if a lock of the
// lease was taken away.
func keepaliveCommand(f *pflag.FlagSet) cli.RunFunc {
	c := new(call)
	c.BindFlags(f)
	printLease := f.Bool("print-lease", false,
		"print the lease instead of its TTL; use it to pick up the new lease after lockd access "+
			"rotate-lease-key")
	ttl := f.Duration("ttl", 0,
		"change the TTL to this `time`. If you shorten it, the lease still lasts until its current end. You "+
			"cannot turn an ordinary lease into a long one (above 24h), or a long lease into an ordinary one")
	cli.RefuseZero(f, "ttl", "leave the flag out to keep the TTL")
	return c.withLease(func(ctx context.Context, secret string) error {
		if *ttl != 0 && (*ttl < time.Second || *ttl > api.MaxLongTTL) {
			return cli.Usagef("--ttl %s is not from 1s to %s",
				longlease.FormatTTL(*ttl), longlease.FormatTTL(api.MaxLongTTL))
		}
		if *ttl != 0 && isRenewedByOuterRun(secret) {
			return cli.Usagef(`--ttl cannot change the lease of a "lockd run", which would stop its command in a ` +
				`shorter TTL; give --ttl to that run`)
		}
		if c.Output == "json" {
			c.WarnUnused(`the JSON has "lease" if the lease has changed`, "print-lease")
		}
		endsFreeze := *ttl != 0 && *ttl < api.MaxOrdinaryTTL && c.mayEndFreeze(ctx, secret)
		renewed, text, err := c.renewLease(ctx, secret, *ttl)
		if hasCode(err, api.LeaseNotFound) {
			return c.explainUnrenewable(ctx, secret, err)
		}
		if err != nil {
			return err
		}
		var terms api.LeaseState
		if err := json.Unmarshal(text, &terms); err != nil {
			return err
		}
		err = c.Print(text, func(out io.Writer) {
			if *printLease {
				fmt.Fprintln(out, cmp.Or(renewed.Lease, secret))
				return
			}
			if renewed.Lease != "" {
				fmt.Fprintf(c.Stderr, "lockd keepalive: the cluster has a new lease key, and will refuse the lease in %s: get the new one with --print-lease\n", leaseVariable)
			}
			validFor := time.Duration(renewed.ExpiresInMillis) * time.Millisecond
			ttl, err := time.ParseDuration(terms.TTL)
			if err == nil && api.IsLongTTL(ttl) {
				c.writeLongRenewal(ctx, out, secret, ttl, validFor)
				return
			}
			fmt.Fprintf(out, "renewed for %v\n", validFor)
			if err == nil && validFor > ttl+time.Second {
				writeKeptEnd(out, ttl)
			}
			if endsFreeze {
				fmt.Fprintln(out, "scheduled jobs can now take this holder for a run, and skip silently: "+
					"a freeze needs a TTL of a day or more, unless lockd acquire has taken a monitored job's lock")
			}
		})
		if err == nil && len(renewed.Lost) > 0 {
			lost, name := renewed.Lost[0], "a lock"
			if lost.Lock != "" { // else the caller may not read it
				name = lost.Namespace + "/" + lost.Lock
			}
			err = fmt.Errorf("%s was taken away: %s", name, lost.Reason)
		}
		return err
	})
}

// mayEndFreeze reports whether a new TTL below a day can make a freeze pass for a run. It is also true if the lease
// cannot be read.
func (c *call) mayEndFreeze(ctx context.Context, secret string) bool {
	l, err := c.readOwnLease(ctx, secret)
	if err != nil {
		return true
	}
	ttl, err := time.ParseDuration(l.TTL)
	return err != nil || ttl >= api.MaxOrdinaryTTL
}

// writeKeptEnd explains why a lease outlasts its TTL.
func writeKeptEnd(out io.Writer, ttl time.Duration) {
	fmt.Fprintf(out, `its TTL is %s, but it keeps the end of an earlier, longer one; "lockd release" ends it sooner`+"\n",
		longlease.FormatTTL(ttl))
}

// writeLongRenewal tells the end of a long lease from the much shorter time for which its renewal permits work. Only a
// read has that end, which an earlier, longer TTL may set. It also names the locks, so that a person notices the
// renewal of the wrong lease.
func (c *call) writeLongRenewal(ctx context.Context, out io.Writer, secret string, ttl, validFor time.Duration) {
	l, err := c.readOwnLease(ctx, secret)
	left := time.Duration(l.ExpiresInMillis) * time.Millisecond
	end := longlease.FormatEnd(time.Now(), max(ttl, left))
	if left <= 0 {
		end += " or later"
	}
	fmt.Fprintf(out, "renewed until %s; work may rely on it for %v\n", end, validFor)
	if err != nil {
		fmt.Fprintln(out, "its locks cannot be read:", cli.SanitizeText(err.Error()))
		return
	}
	if left > ttl+time.Minute {
		writeKeptEnd(out, ttl)
	}
	for _, held := range l.Locks {
		if held.Lock != "" { // else the caller may not read it
			fmt.Fprintln(out, "it holds", cli.SanitizeText(fullName(held.LockName)))
		}
	}
}

// readOwnLease reads the lease of a secret, only to improve a message. That fails if the lease has ended, or the caller
// may not see it.
func (c *call) readOwnLease(ctx context.Context, secret string) (l api.Lease, err error) {
	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	err = c.Read(ctx, "/v1/leases/"+url.PathEscape(leaseID(secret)), &l)
	return l, err
}

// explainUnrenewable returns the error for a lease that a keepalive did not find. A long lease may still hold its locks
// for weeks, so its owner must not conclude that they are free.
func (c *call) explainUnrenewable(ctx context.Context, secret string, refusal error) error {
	l, err := c.readOwnLease(ctx, secret)
	if err != nil || !longlease.IsLong(&l.LeaseState) {
		return refusal
	}
	return fmt.Errorf("the lease cannot be renewed, so start no work under it, but it still exists as %s. "+
		`If a restore has fenced it, let a new "lockd acquire" wait for its locks, `+
		`and only then end it with "lockd release" from a second terminal. `+
		`If the secret is damaged or its lease key was rotated, use "lockd leases end %s"`,
		longlease.Describe(time.Now(), l.ExpiresInMillis), leaseID(secret))
}
