package clientcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"os/user"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/cmdline"
)

// lockOptions are the flags of the commands that take locks: which locks, how, and for
// how long to wait.
type lockOptions struct {
	nodes    nodeOptions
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
	heldExit int

	maxOutage time.Duration // for which a minimum hold waits for the cluster; 0 for the client's default
	isQuiet   bool          // only lockd run has the flag
}

func (o *lockOptions) bindFlags(f *pflag.FlagSet) {
	f.BoolVarP(&o.noWait, "no-wait", "n", false, "fail immediately if the lock is held")
	f.VarP(&o.maxWait, "wait", "w",
		"maximum `time` to wait for the lock, such as 10m, or in seconds; 0: do not wait; default: no limit")
	f.BoolVarP(&o.shared, "shared", "s", false, "hold the lock in shared mode, together with other --shared holders")
	f.BoolVar(&o.anyOne, "any", false,
		"acquire any free one of the named locks, which are in one namespace, instead of all")
	f.IntVar(&o.limit, "limit", 0,
		"use the lock as a semaphore with this `number` of permits; the most recent limit applies")
	f.IntVar(&o.permits, "permits", 1, "`number` of permits to acquire, with --limit or --pool")
	f.Var(&o.pool, "pool",
		"acquire any free one of these comma-separated `resources`; all hosts name the same list")
	f.BoolVar(&o.latest, "latest", false,
		"take the place of an earlier --latest that still waits for the lock, which exits with its --held-exit")
	f.Var(&o.rank, "rank",
		"like --latest, but the greatest `number` of the last 24 hours wins; a superseded lockd run exits with 0")
	f.DurationVar(&o.ttl, "ttl", client.DefaultTTL,
		"lease TTL: the `time` after which the lock is released unless it is renewed")
	f.StringVar(&o.owner, "owner", "",
		"`text` that identifies the holder to others (default the user and the host, and the command of lockd "+
			"run)")
	f.Var(&o.metadata, "meta", "`key=value` metadata to show with the lock; can be repeated")
	f.IntVarP(&o.heldExit, "held-exit", "E", exitHeld,
		"exit `status` if the lock is held, or a later --latest takes over; 0 also suppresses the message")
	cli.RefuseZero(f, "limit", "nobody could get a permit; leave the flag out for an exclusive lock")
	cli.RefuseZero(f, "ttl", "a lease lasts from 1s to 24h")
	cmdline.RecordUses(f, "any", "shared", "limit", "permits", "pool", "ttl", "wait", "owner", "rank")
	o.nodes.bindFlags(f)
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

// lockError returns the error of a command that did not get its locks. The command exits with
// failedExit, unless others have a lock or have superseded it. If the status for that is 0, it is a success, and
// there is no message: cron would send it by mail.
func (o *lockOptions) lockError(err error, failedExit int) error {
	if !errors.Is(err, client.ErrHeld) && !errors.Is(err, client.ErrSuperseded) {
		return cli.StatusError{Status: failedExit, Err: err}
	}
	if o.heldExit == 0 {
		return nil
	}
	if o.isQuiet {
		return cli.StatusError{Status: o.heldExit}
	}
	return cli.StatusError{Status: o.heldExit, Err: err}
}

func (o *lockOptions) check(names []string) error {
	for _, name := range names {
		if _, err := client.ParseName(name); err != nil {
			return cli.UsageError{Err: err}
		}
	}
	if err := o.checkAny(names); err != nil {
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
	if err := o.checkRank(names); err != nil {
		return err
	}
	switch {
	case o.supersedes() && o.anyOne:
		return cli.Usagef("--any excludes --latest and --rank, which go with one lock")
	case o.latest && o.noWait:
		return cli.Usagef("--latest takes a place in the queue, so it excludes --no-wait, --wait 0 and --hold")
	case o.latest && len(names) > 1:
		return cli.Usagef("--latest goes with one lock")
	}
	return nil
}

// newClient returns a client with these options, and a function that tells why its latest
// requests failed, or "". Unless there is an --owner, others see the user, the host and activity. It
// reports if the access token ends soon.
func (o *lockOptions) newClient(activity string, report func(string)) (*client.Client, func() string) {
	if addrs, err := client.ParseAddrs(strings.Join(o.nodes.addrs, ",")); err == nil && len(addrs) == 0 {
		// Package client has the same default, but the credentials and the command's variables must match it.
		o.nodes.addrs = []string{cmp.Or(os.Getenv("LOCKD_ADDR"), defaultAddr)}
		report("warning: --addr has no effect: its value is empty")
	}
	c := o.nodes.newClient(report)
	c.TTL, c.MaxWait, c.Metadata = o.ttl, o.maxWait.Duration, o.metadata
	if c.Owner = o.owner; o.owner == "" {
		c.Owner = userAndHost() + activity
	}
	var mu sync.Mutex
	var failures []client.Call // the latest of each node since the last success
	c.ObserveCall = func(call client.Call) {
		mu.Lock()
		defer mu.Unlock()
		if call.Err == nil {
			failures = nil
			return
		}
		failures = append(slices.DeleteFunc(failures, func(f client.Call) bool { return f.Addr == call.Addr }), call)
	}
	return c, func() string {
		mu.Lock()
		defer mu.Unlock()
		var texts []string
		for _, call := range failures {
			texts = append(texts, fmt.Sprintf("%s: %v", call.Addr, call.Err))
		}
		return strings.Join(texts, "; ")
	}
}

func userAndHost() string {
	name := fmt.Sprintf("user %d", os.Getuid())
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	host, _ := os.Hostname() // "" is a usable name
	return name + "@" + host
}

// logIn starts the GitHub login, if there is one. The time that it takes counts towards --wait.
func (o *lockOptions) logIn(ctx context.Context, c *client.Client) error {
	if !o.nodes.github.isPending() {
		return nil
	}
	if o.noWait {
		return o.nodes.github.start(ctx, 0)
	}
	if c.MaxWait == 0 {
		return o.nodes.github.start(ctx, endlessWait)
	}
	began := time.Now()
	err := o.nodes.github.start(ctx, c.MaxWait)
	c.MaxWait = max(c.MaxWait-time.Since(began), time.Millisecond) // 0 would be no limit
	return err
}

// lock takes all locks. If it has to wait, it reports for whom.
func (o *lockOptions) lock(ctx context.Context, c *client.Client, names []string, report func(string)) (*client.Lock, error) {
	if err := o.nodes.checkClient(c); err != nil {
		return nil, err
	}
	if err := o.logIn(ctx, c); err != nil {
		return nil, err
	}
	ctx = withInheritedLeases(ctx)
	if o.isQuiet {
		report = func(string) {} // it would only say for whom the call waits
	}
	if o.anyOne {
		return o.lockAny(ctx, c, names, report)
	}
	if o.supersedes() {
		defer reportQueue(ctx, c, names[0], report)()
	}
	wants := make([]client.Want, len(names))
	for i, name := range names {
		wants[i] = o.want(name)
	}
	hasWaited := false
	lock := o.lockFunc(c, func(refusal *client.Error) {
		hasWaited = true
		report(fmt.Sprintf("waiting for %s: %v", strings.Join(names, ", "), refusal))
	})
	l, err := lockWithOptionalSlots(ctx, lock, wants)
	refusal, isRefused := errors.AsType[*client.Error](err)
	if isRefused && refusal.Code == api.ModeConflict && o.limit > 0 && len(wants) == 1 && !hasWaited {
		// The holders have started with another --limit. The latest one counts.
		wants[0].Resize = true
		return lockWithOptionalSlots(ctx, lock, wants)
	}
	return l, err
}

// lockFunc acquires locks, as client.Client.Lock and TryLock do.
type lockFunc func(context.Context, ...client.Want) (*client.Lock, error)

// lockFunc returns the one call that acquires the locks. A second call may follow only a refusal: after an unknown
// outcome, it could wait behind the grant of the first.
func (o *lockOptions) lockFunc(c *client.Client, onWait func(*client.Error)) lockFunc {
	if o.noWait {
		return func(ctx context.Context, wants ...client.Want) (*client.Lock, error) {
			return c.TryLockWith(ctx, client.Options{MaxOutage: o.maxOutage}, wants...)
		}
	}
	return func(ctx context.Context, wants ...client.Want) (*client.Lock, error) {
		return c.LockWith(ctx, client.Options{OnWait: onWait}, wants...)
	}
}

func (o *lockOptions) want(name string) client.Want {
	want := client.Want{Name: name, Mode: o.mode()}
	switch {
	case len(o.pool) > 0:
		want = client.Pool(name, o.pool...)
		want.Permits = o.permits
	case o.limit > 0:
		want.Permits, want.Limit, want.Slots = o.permits, o.limit, true
	}
	want.Supersede = o.supersedes()
	if o.rank != 0 {
		want.Rank = new(uint64(o.rank))
	}
	return want
}

// lockWithOptionalSlots calls lock. If the cluster cannot give the slots of --limit, because it is older or the permits
// are too many, it removes them from wants and calls lock again. A request with another fault is refused again.
func lockWithOptionalSlots(ctx context.Context, lock lockFunc, wants []client.Want) (*client.Lock, error) {
	l, err := lock(ctx, wants...)
	refusal, isRefused := errors.AsType[*client.Error](err)
	if !isRefused || refusal.Status != http.StatusBadRequest || !wants[0].Slots {
		return l, err
	}
	for i := range wants {
		wants[i].Slots = false
	}
	return lock(ctx, wants...)
}

// leaseVariable has the lease that lockd keepalive and lockd release are about.
const leaseVariable = "LOCKD_LEASE"

// acquireCommand is lockd acquire: it takes locks and prints their lease, which then has
// to be renewed and released by other commands.
func acquireCommand(f *pflag.FlagSet) cli.RunFunc {
	var o lockOptions
	o.bindFlags(f)
	out := new(call)
	bindOutputFlag(f, &out.output)
	return func(ctx context.Context, line *cli.Call) error {
		if err := cmp.Or(checkLimits(line, line.Args), o.check(line.Args), checkOutput(line)); err != nil {
			return err
		}
		warnOfSlips(line, line.Args)
		out.Call = line
		report := func(text string) { fmt.Fprintf(line.Stderr, "lockd acquire: %s\n", cli.SanitizeText(text)) }
		if o.heldExit == 0 && cli.IsTerminal(line.Stderr) { // whoever writes the script sees it, and cron sends no mail
			report(`warning: with --held-exit 0, a refusal also exits with 0; ` +
				`check for the lease before you continue: [ -n "$LOCKD_LEASE" ] || exit 0`)
		}
		c, _ := o.newClient("", report)
		defer o.nodes.github.close()
		l, err := o.lock(ctx, c, line.Args, report)
		if err != nil {
			return o.lockError(errors.Join(err, c.Close()), cli.ExitFailed)
		}
		// If the script was killed during the wait, SIGPIPE would kill this process too, and the lock would stay held.
		brokenPipe := make(chan os.Signal, 1)
		signal.Notify(brokenPipe, syscall.SIGPIPE)
		defer signal.Stop(brokenPipe)
		if o.anyOne && out.output != "json" { // standard output has only the lease
			report("acquired " + l.Name())
		}
		var textErr error
		grant := grantOf(l, o.grantedNames(l, line.Args))
		jsonErr := out.print(grant, func(to io.Writer) { _, textErr = fmt.Fprintln(to, l.Lease()) })
		if err := cmp.Or(textErr, jsonErr); err != nil {
			return errors.Join(err, l.Unlock()) // else the lease is lost
		}
		return nil
	}
}

// grantOf returns the locks as an answer of the REST API has them.
func grantOf(l *client.Lock, names []string) api.Grant {
	g := api.Grant{Lease: l.Lease(), Token: l.Token(), Validity: api.Validity{ExpiresInMillis: l.Remaining().Milliseconds()}}
	g.LeaseID, _, _ = strings.Cut(g.Lease, ".")
	slots, resources := l.Slots(), l.Resources()
	for i, token := range l.Tokens() {
		name, _ := client.ParseName(names[i]) // it was checked
		g.Grants = append(g.Grants, api.GrantedLock{
			LockName: name, Token: token,
			Slots:     api.ListOf(share(slots, i, len(names))...),
			Resources: api.ListOf(share(resources, i, len(names))...),
		})
	}
	g.Slots, g.Resources = share(slots, 0, len(names)), share(resources, 0, len(names))
	return g
}

// share returns the items of the ith of n locks, which all have the same number of permits.
func share[T any](items []T, i, n int) []T {
	size := len(items) / n
	return items[i*size : (i+1)*size]
}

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
