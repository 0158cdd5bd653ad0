package clientcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/longlease"
)

// maxAnyLocks is how many locks the cluster accepts with --any.
const maxAnyLocks = 64

// checkAny checks a line with --any, whose names are valid. The cluster would refuse the same, but a nested run may
// never send a request.
func (o *lockOptions) checkAny(names []string) error {
	switch {
	case !o.anyOne:
		return nil
	case o.mode() != client.ModeExclusive || o.permits != 1:
		return cli.Usagef(
			"--any acquires one exclusive lock, so it excludes --shared, --limit, --permits and --pool")
	}
	locks := distinctLocks(names)
	if len(locks) > maxAnyLocks {
		return cli.Usagef("--any accepts at most %d locks, not %d", maxAnyLocks, len(locks))
	}
	for _, name := range locks {
		if name.Namespace != locks[0].Namespace {
			return cli.Usagef("the locks of --any must be in one namespace, unlike %s and %s",
				fullName(locks[0]), fullName(name))
		}
	}
	return nil
}

// distinctLocks parses names that were checked, and drops repetitions: lists of devices may overlap.
func distinctLocks(names []string) []api.LockName {
	var locks []api.LockName
	seen := make(map[api.LockName]bool)
	for _, text := range names {
		if name, _ := client.ParseName(text); !seen[name] {
			seen[name] = true
			locks = append(locks, name)
		}
	}
	return locks
}

func fullName(name api.LockName) string { return name.Namespace + "/" + name.Lock }

// warnOfQuotedList warns of a list of devices that the shell has passed as one argument. It is one lock, which excludes
// no user of a device. The cluster refuses it only if the names have their namespace.
func warnOfQuotedList(line *cli.Call, names []string) {
	isAny, _ := line.Flags.GetBool("any") // both commands have the flag
	if isAny && len(names) == 1 && strings.Contains(names[0], " ") {
		cmdline.Warnf(line.Stderr, "%q is one lock; write a list for --any without quotes", names[0])
	}
}

// lockAny takes one of the locks. If it has to wait, it reports for whom.
func (o *lockOptions) lockAny(
	ctx context.Context, c *client.Client, names []string, report func(string),
) (*client.Lock, error) {
	lock := o.lockFunc(c, func(refusal *client.Error) { report(fmt.Sprintf("waiting: %v", explainAllHeld(refusal))) })
	l, err := lock(ctx, client.AnyOf(names...))
	return l, explainAllHeld(err)
}

// allHeldError is a refusal of --any that names the holder of each lock, and not only of one that was drawn at random.
type allHeldError struct{ refusal *client.Error }

// explainAllHeld returns other errors than such a refusal as they are.
func explainAllHeld(err error) error {
	refusal, isRefused := errors.AsType[*client.Error](err)
	if !isRefused || len(refusal.BlockedBy) == 0 || errors.Is(err, context.Canceled) {
		return err
	}
	return allHeldError{refusal}
}

func (e allHeldError) Unwrap() error { return e.refusal }

func (e allHeldError) Error() string {
	const mostShown = 8
	var texts []string
	for _, l := range e.refusal.BlockedBy {
		state := "closed or reserved"
		if len(l.Holders) > 0 {
			state = longlease.HeldBy(time.Now(), l.Holders)
		}
		texts = append(texts, fmt.Sprintf("%s (%s)", l.Lock, state))
	}
	slices.Sort(texts)
	if len(texts) > mostShown {
		texts = append(texts[:mostShown], fmt.Sprintf("and %d more", len(texts)-mostShown))
	}
	return fmt.Sprintf("no lock is free in %s: %s", e.refusal.BlockedBy[0].Namespace, strings.Join(texts, ", "))
}

// grantedNames returns those of the requested names that l holds.
func (o *lockOptions) grantedNames(l *client.Lock, names []string) []string {
	if o.anyOne {
		return []string{l.Name()}
	}
	return names
}

// takeAny borrows one of the locks from the nearest outer run that lends one, so that a script which asks for a device
// gets its caller's. Otherwise it acquires one of those that no outer run holds: it never waits for an outer run.
func (o *runOptions) takeAny(
	ctx context.Context, c *client.Client, runs []outerRun, names []string, report func(string),
) (*heldLocks, error) {
	inherited, others, err := o.splitInherited(ctx, c, runs, distinctLocks(names))
	if err != nil {
		return nil, err
	}
	var refusal error
	for _, l := range inherited {
		held, err := o.borrowAll([]*inheritedLock{l}, 1)
		if err == nil {
			held.resources = []string{l.name.Lock}
			return held, nil
		}
		refusal = cmp.Or(refusal, newNotBorrowableError(l, err))
	}
	if len(others) == 0 {
		return nil, refusal
	}
	return o.acquireLocks(ctx, c, others, report)
}

// splitInherited returns the locks that outer runs hold, those of the nearest run first, and the names of the others.
func (o *runOptions) splitInherited(ctx context.Context, c *client.Client, runs []outerRun, locks []api.LockName) (
	inherited []*inheritedLock, others []string, err error,
) {
	found, errs := make([]*inheritedLock, len(locks)), make([]error, len(locks))
	var reads sync.WaitGroup // side by side, or an outage would cost a timeout for each lock
	for i, name := range locks {
		reads.Go(func() { found[i], errs[i] = o.findInherited(ctx, c, runs, fullName(name)) })
	}
	reads.Wait()
	if err := cmp.Or(errs...); err != nil {
		return nil, nil, err
	}
	for i, l := range found {
		if l == nil {
			others = append(others, fullName(locks[i]))
		} else {
			inherited = append(inherited, l)
		}
	}
	depth := func(l *inheritedLock) int {
		return slices.IndexFunc(runs, func(r outerRun) bool { return r.Supervisor == l.from.Supervisor })
	}
	slices.SortStableFunc(inherited, func(a, b *inheritedLock) int { return cmp.Compare(depth(b), depth(a)) })
	return inherited, others, nil
}
