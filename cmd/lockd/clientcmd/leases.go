package clientcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/pflag"

	"lockd/client"
	"lockd/cmd/lockd/cli"
)

// leaseVariable has the lease that lockd keepalive and lockd release are about.
const leaseVariable = "LOCKD_LEASE"

// withLease returns the function that runs a command for the lease in leaseVariable.
func (c *call) withLease(run func(ctx context.Context, secret string) error) cli.RunFunc {
	c.hasLease = true
	return c.runnable(func(ctx context.Context) error {
		secret := os.Getenv(leaseVariable)
		if value, isSet := os.LookupEnv(leaseVariable); isSet && value == "" {
			return cli.Usagef("%s is empty, so no lock is held: lockd acquire was refused, and --held-exit 0 or export "+
				"has hidden that", leaseVariable)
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
	c.bindFlags(f)
	printLease := f.Bool("print-lease", false,
		"print the lease instead of its TTL; the lease changes when the cluster's lease key is rotated")
	return c.withLease(func(ctx context.Context, secret string) error {
		if c.output == "json" {
			c.WarnUnused(`the JSON has "lease" if the lease has changed`, "print-lease")
		}
		renewed, text, err := c.renewLease(ctx, secret)
		if err != nil {
			return err
		}
		err = c.print(text, func(out io.Writer) {
			if *printLease {
				fmt.Fprintln(out, cmp.Or(renewed.Lease, secret))
				return
			}
			if renewed.Lease != "" {
				fmt.Fprintf(c.Stderr, "lockd keepalive: the cluster has a new lease key, and will refuse the lease in %s: get the new one with --print-lease\n", leaseVariable)
			}
			fmt.Fprintf(out, "renewed for %v\n", time.Duration(renewed.ExpiresInMillis)*time.Millisecond)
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
