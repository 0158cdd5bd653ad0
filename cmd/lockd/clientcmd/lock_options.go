package clientcmd

import (
	"cmp"
	"time"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/longlease"
)

// lockOptions are the flags of the commands that take locks: which locks, how, and for
// how long to wait.
type lockOptions struct {
	nodes    connect.Options
	noWait   bool
	maxWait  timeValue
	shared   bool
	limit    int
	permits  int
	anyOne   bool
	pool     poolValue
	latest   bool
	rank     rankValue
	ttl      time.Duration
	owner    string
	metadata metadataValue
	// isUnattended is set if the command exits with the lock, so that no process renews its lease.
	isUnattended bool
	heldExit     int

	hold      time.Duration // see client.Client.Hold
	maxOutage time.Duration // for which a minimum hold waits for the cluster; 0 for the client's default
	holdFlag  string        // the flag of a minimum hold, if that has set noWait
	isQuiet   bool          // only lockd run has the flag
	isJob     bool          // see client.Options.ForJob
	again     bool          // see client.Options.Again

	allowsLongLease bool // only for lockd acquire

	isAtTerminal      bool     // a person reads standard error, and cron does not
	linksBeforeCommas []string // see metadataFlag
}

func (o *lockOptions) bindFlags(f *pflag.FlagSet) {
	f.BoolVarP(&o.noWait, "no-wait", "n", false, "fail immediately if the lock is held")
	f.VarP(&o.maxWait, "wait", "w",
		"give up after waiting this `time` for the lock, such as 10m, or a number of seconds. If the "+
			"cluster is down, giving up can take about 15s longer; 0: do not wait; default: no limit")
	f.BoolVarP(&o.shared, "shared", "s", false, "hold the lock in shared mode, together with other --shared holders")
	f.BoolVar(&o.anyOne, "any", false,
		"acquire only one of the named locks, whichever is free; they must be in the same namespace")
	f.IntVar(&o.limit, "limit", 0,
		"let this `number` of holders in at a time: the lock is a semaphore with that many permits. If "+
			"hosts give different limits, the most recent one applies")
	f.IntVar(&o.permits, "permits", 1, "`number` of permits to acquire, with --limit or --pool")
	f.Var(&o.pool, "pool",
		"acquire whichever of these `resources` is free, such as 8001,8002; all hosts must give the same "+
			"list")
	f.BoolVar(&o.latest, "latest", false,
		"if an earlier request with --latest still waits for the lock, take its place in the queue; the "+
			"earlier command exits with its --held-exit status")
	f.Var(&o.rank, "rank",
		"like --latest, but the request with the greatest `number` of the last 24 hours wins, whichever "+
			"arrives last. Use the number of the CI run. A lockd run that loses exits with 0")
	f.DurationVar(&o.ttl, "ttl", client.DefaultTTL,
		"`time` to live (TTL): the lock is released if it is not renewed for this long, as when its holder "+
			"has died; at most "+o.maxTTLText())
	f.StringVar(&o.owner, "owner", "",
		"`text` that identifies the holder to others (default the user and the host, and the command of lockd "+
			"run)")
	f.Var(metadataFlag{&o.metadata, &o.linksBeforeCommas}, "meta",
		"`key=value` metadata to show with the lock; can be repeated. The key overdue_after, as in "+
			"overdue_after=26h, makes lockd monitor the job: see lockd jobs --help")
	f.IntVarP(&o.heldExit, "held-exit", "E", exitHeld,
		"exit with this `status` if the lock is held, or if a later --latest replaces this request; 0 also "+
			"suppresses the message")
	cli.RefuseZero(f, "limit", "nobody could get a permit; leave the flag out for an exclusive lock")
	cli.RefuseZero(f, "ttl", "a lease lasts from 1s to "+o.maxTTLText())
	cmdline.RecordUses(f, "any", "shared", "limit", "permits", "pool", "ttl", "wait", "owner", "rank")
	o.nodes.BindFlags(f)
}

func (o *lockOptions) mode() client.Mode {
	switch {
	case o.shared:
		return client.ModeShared
	case o.permitLimit() > 0:
		return client.ModePermit
	}
	return client.ModeExclusive
}

// supersedes reports whether the call replaces an earlier one that waits.
func (o *lockOptions) supersedes() bool { return o.latest || o.rank != 0 }

// permitLimit returns how many permits the lock has, or 0 if it is no semaphore.
func (o *lockOptions) permitLimit() int { return cmp.Or(len(o.pool), o.limit) }

func (o *lockOptions) check(names []string) error {
	for _, name := range names {
		if _, err := client.ParseName(name); err != nil {
			return cli.UsageError{Err: err}
		}
	}
	if err := cmp.Or(o.checkTTL(), o.checkAny(names)); err != nil {
		return err
	}
	switch {
	case o.noWait && o.maxWait.Duration != 0:
		return cli.Usagef("--no-wait and --wait exclude each other")
	case o.maxWait.Duration < 0:
		return cli.Usagef("--wait %v is less than 0", o.maxWait.Duration)
	case o.heldExit != 0 && o.heldExit%256 == 0:
		return cli.Usagef("--held-exit %d would be seen as 0, a success: a status is at most 255", o.heldExit)
	case o.shared && o.limit != 0:
		return cli.Usagef("--shared and --limit exclude each other")
	case len(o.pool) == 1 && len(names) > 1: // most likely "--pool a b c NAME", which would take the locks b and c
		return cli.Usagef("--pool has one resource, but there are %d locks: separate resources with commas", len(names))
	case len(o.pool) > 0 && o.shared:
		return cli.Usagef("--shared and --pool exclude each other")
	case len(o.pool) > 0 && o.limit != 0:
		return cli.Usagef("--limit and --pool exclude each other: a pool has one permit for each resource")
	case len(o.pool) > 0 && (o.permits < 1 || o.permits > len(o.pool)):
		return cli.Usagef("--permits %d is not from 1 to the size of --pool, which is %d", o.permits, len(o.pool))
	case o.limit < 0 || o.permits < 1 || o.permits > max(o.permitLimit(), 1):
		return cli.Usagef("--permits %d is not from 1 to --limit, which is %d", o.permits, o.limit)
	}
	o.noWait = o.noWait || o.maxWait.isSet && o.maxWait.Duration == 0
	if err := cmp.Or(o.checkRank(names), o.checkDue(names)); err != nil {
		return err
	}
	switch {
	case o.supersedes() && o.anyOne:
		return cli.Usagef("--any excludes --latest and --rank, which go with one lock")
	case o.latest && o.noWait:
		return cli.Usagef("--latest takes a place in the queue, so it excludes %s", o.noWaitFlag())
	case o.latest && len(names) > 1:
		return cli.Usagef("--latest goes with one lock")
	}
	return nil
}

func (o *lockOptions) maxTTLText() string {
	if o.allowsLongLease {
		return longlease.FormatTTL(api.MaxLongTTL)
	}
	return "24h"
}

func (o *lockOptions) checkTTL() error {
	if api.IsLongTTL(o.ttl) && !o.allowsLongLease {
		return cli.Usagef("--ttl %s is more than %s: this command renews its lock for as long as it runs; "+
			`to hold one for days without a process, use "lockd acquire"`, longlease.FormatTTL(o.ttl), o.maxTTLText())
	}
	if o.ttl > api.MaxLongTTL {
		return cli.Usagef(`--ttl %s is more than %s; "lockd keepalive" restarts the TTL if you need more time`,
			longlease.FormatTTL(o.ttl), o.maxTTLText())
	}
	return nil
}

// noWaitFlag returns the flag with which the user has ruled out a wait.
func (o *lockOptions) noWaitFlag() string {
	if o.maxWait.isSet {
		return "--wait 0"
	}
	return cmp.Or(o.holdFlag, "--no-wait")
}
