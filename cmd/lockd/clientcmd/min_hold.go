package clientcmd

import (
	"time"

	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/internal/scheduled"
)

const (
	// maxHold is the greatest TTL of a lease.
	maxHold = 24 * time.Hour

	holdWaitHelp = "With this flag, lockd does not wait for a lock that is taken. If the cluster is down, it " +
		"retries the acquire or the release for half this time (at least 10s, at most 5m), unless you pass -n"
)

// checkMinHold checks the flag for client.Client.Hold, and completes the options.
//
// A job with a minimum hold waits for no holder, because it would then run twice. It does wait for the cluster, or a
// short outage would cancel it on all hosts.
func (o *lockOptions) checkMinHold(flags *pflag.FlagSet, name string, hold time.Duration) error {
	switch {
	case hold < 0 || hold > maxHold:
		return cli.Usagef("--%s %v is not from 0 to %v", name, hold, maxHold)
	case hold > 0 && o.maxWait.Duration > 0:
		return cli.Usagef("--%s and --wait exclude each other", name)
	}
	if flags.Changed(name) && !o.noWait && !o.maxWait.isSet {
		o.noWait, o.maxOutage = true, scheduled.MaxOutage(hold)
		o.holdFlag = "--" + name
	}
	return nil
}
