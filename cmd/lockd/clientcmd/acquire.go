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
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/internal/longlease"
)

// acquireCommand is lockd acquire: it takes locks and prints their lease, which then has
// to be renewed and released by other commands.
func acquireCommand(f *pflag.FlagSet) cli.RunFunc {
	o := lockOptions{allowsLongLease: true, isUnattended: true}
	o.bindFlags(f)
	ttl := f.Lookup("ttl")
	ttl.DefValue = "0" // the help then shows no default
	ttl.Usage = "`time` to live (TTL), required: the lock is released unless lockd keepalive renews it within this " +
		"time; at most " + o.maxTTLText()
	out := new(call)
	connect.BindOutputFlag(f, &out.Output)
	return func(ctx context.Context, line *cli.Call) error {
		if err := cmp.Or(checkLimits(line, line.Args), o.check(line.Args), connect.CheckOutput(line)); err != nil {
			return err
		}
		if !line.Flags.Changed("ttl") {
			return cli.Usagef("--ttl is required, because nothing renews this lock: give more time than your longest " +
				`step takes, such as --ttl 15m, or use "lockd run", which renews its lock`)
		}
		o.isAtTerminal = cli.IsTerminal(line.Stderr)
		o.warnOfSlips(line, line.Args)
		out.Call = line
		report := func(text string) { fmt.Fprintf(line.Stderr, "lockd acquire: %s\n", cli.SanitizeText(text)) }
		if o.heldExit == 0 && o.isAtTerminal { // whoever writes the script sees it, and cron sends no mail
			report(`warning: with --held-exit 0, a refusal also exits with 0; ` +
				`check for the lease before you continue: [ -n "$LOCKD_LEASE" ] || exit 0`)
		}
		c, _ := o.newClient("", report)
		defer o.nodes.Close()
		l, err := o.lock(ctx, c, line.Args, report)
		if err != nil {
			return o.acquireError(errors.Join(err, c.Close(), o.doubtOfLongLease(err)))
		}
		// If the script was killed during the wait, SIGPIPE would kill this process too, and the lock would stay held.
		brokenPipe := make(chan os.Signal, 1)
		signal.Notify(brokenPipe, syscall.SIGPIPE)
		defer signal.Stop(brokenPipe)
		if o.anyOne && out.Output != "json" { // standard output has only the lease
			report("acquired " + l.Name())
		}
		var textErr error
		grant := grantOf(l, o.grantedNames(l, line.Args))
		jsonErr := out.Print(grant, func(to io.Writer) { _, textErr = fmt.Fprintln(to, l.Lease()) })
		if err := cmp.Or(textErr, jsonErr); err != nil {
			return errors.Join(err, l.Unlock()) // else the lease is lost
		}
		if o.isAtTerminal {
			report(describeGrant(&grant, o.ttl))
		}
		return nil
	}
}

// describeGrant names the locks in full, so that a person notices a word that has become one by mistake.
func describeGrant(g *api.Grant, ttl time.Duration) string {
	var names []string
	for _, granted := range g.Grants {
		names = append(names, fullName(granted.LockName))
	}
	return fmt.Sprintf(`the lease holds %s, and ends at %s, unless "lockd keepalive" renews it`,
		strings.Join(names, ", "), longlease.FormatEnd(time.Now(), ttl))
}

// acquireError returns the error of a lockd acquire that did not get its locks. A refusal with the status 0 has no
// message: cron would send it by mail.
func (o *lockOptions) acquireError(err error) error {
	if !isRefusal(err) {
		return cli.StatusError{Status: cli.ExitFailed, Err: err}
	}
	if o.heldExit == 0 {
		return nil
	}
	return cli.StatusError{Status: o.heldExit, Err: err}
}

// doubtOfLongLease returns advice for a failure that may hide a grant, which would stay for days. Otherwise it is nil.
func (o *lockOptions) doubtOfLongLease(err error) error {
	problem, isProblem := errors.AsType[*client.Error](err)
	if !api.IsLongTTL(o.ttl) || isProblem && problem.Status < http.StatusInternalServerError {
		return nil
	}
	return errors.New(`if a response was lost, the long lease may exist: check with "lockd status NAME"`)
}

// grantOf returns the locks as an answer of the REST API has them.
func grantOf(l *client.Lock, names []string) api.Grant {
	g := api.Grant{Lease: l.Lease(), Token: l.Token(), ExpiresInMillis: l.Remaining().Milliseconds()}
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
