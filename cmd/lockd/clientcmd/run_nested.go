package clientcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/supervisor"
	"lockd/internal/holding"
	"lockd/lease"
)

// A lockd run inside the command of another one would wait for ever for a lock that the outer one holds. It borrows
// the lock instead: it acquires, renews and releases nothing, and runs its command under the outer run's lease. That
// is safe because of three checks:
//
//   - The cluster confirms that the outer lease holds the lock, in the same mode.
//   - The inner run descends from the outer one, which therefore keeps the lock until the inner run is gone, and
//     stops it if the lock is lost.
//   - Unless the lock is shared, a run lends it to one inner run at a time. Each run borrows from the nearest run
//     above it that has the lock, so nesting can go to any depth, and siblings still exclude each other.
//
// Only a shared run can have borrowed locks beside its own: see acquireOrShare.

// outerRunsVariable has the outerRuns above a process as JSON, outermost first. Its name lacks the prefix LOCKD_,
// because a node refuses to start with such a variable that it does not know.
const outerRunsVariable = "_LOCKD_OUTER_RUNS"

// outerRun is a lockd run whose command has started this process. A lease that came from elsewhere, such as lockd
// acquire, is an outerRun with nothing but the lease.
type outerRun struct {
	Lease      string              `json:"lease"`
	Locks      []api.LockName      `json:"locks"`
	Nodes      []string            `json:"nodes"`
	Supervisor *supervisor.Address `json:"supervisor"`
}

// inheritedRuns returns the runs above this process. Without a lease in leaseVariable there are none, which lets a
// process that is independent of its origin wait for the lock as any other.
func inheritedRuns() ([]outerRun, error) {
	lease := strings.TrimSpace(os.Getenv(leaseVariable))
	if lease == "" {
		return nil, nil
	}
	var runs []outerRun
	if text := os.Getenv(outerRunsVariable); text != "" && json.Unmarshal([]byte(text), &runs) != nil {
		return nil, fmt.Errorf("%s is not as lockd run has set it; unset it", outerRunsVariable)
	}
	lease, err := client.ParseLease(lease)
	isLease := err == nil // other text holds no lock, and lockd run replaces it
	if isLease && !slices.ContainsFunc(runs, func(r outerRun) bool { return leaseID(r.Lease) == leaseID(lease) }) {
		runs = append(runs, outerRun{Lease: lease})
	}
	return runs, nil
}

// isRenewedByOuterRun reports whether a lease belongs to a lockd run above this process.
func isRenewedByOuterRun(secret string) bool {
	runs, _ := inheritedRuns() // without them, the lease is not known to be a run's
	return slices.ContainsFunc(runs, func(r outerRun) bool {
		return len(r.Locks) > 0 && leaseID(r.Lease) == leaseID(secret) // that of lockd acquire has no Locks
	})
}

// withInheritedLeases returns a context whose waits name the leases of the runs above this process, so that the
// cluster can report deadlocks.
func withInheritedLeases(ctx context.Context) context.Context {
	runs, _ := inheritedRuns() // lockd run has reported the error, and lockd acquire needs no outer runs
	var ids []string
	for _, run := range runs {
		// LOCKD_LEASE can have any word, such as the "null" of jq, and a node would refuse the wait for it.
		if id, err := lease.ParseID(leaseID(run.Lease)); err == nil {
			ids = append(ids, id.String())
		}
	}
	return holding.WithInherited(ctx, ids)
}

// isLeaseOfActiveRun reports whether a lease was inherited from a lockd run whose command may still be running.
func isLeaseOfActiveRun(lease string) (bool, error) {
	runs, err := inheritedRuns()
	return slices.ContainsFunc(runs, func(r outerRun) bool {
		return leaseID(r.Lease) == leaseID(lease) && r.Supervisor != nil && !r.Supervisor.HasExited()
	}), err
}

// leaseID returns the public part of a lease.
func leaseID(lease string) string {
	id, _, _ := strings.Cut(lease, ".")
	return id
}

// inheritedLock is a wanted lock that the cluster shows as held by an outer run.
type inheritedLock struct {
	name   api.LockName
	from   outerRun
	holder api.Holder
	limit  int
	pool   []string
}

// confirmTimeout bounds the wait for the state of one lock.
const confirmTimeout = 10 * time.Second

// findInherited returns nil if no outer run holds the lock. No secret is sent, because the nodes may be those of
// another cluster.
func (o *runOptions) findInherited(ctx context.Context, c *client.Client, runs []outerRun, text string) (
	*inheritedLock, error,
) {
	name, _ := client.ParseName(text) // it was checked
	mayHold := func(r outerRun) bool { return r.Supervisor == nil || slices.Contains(r.Locks, name) }
	if !slices.ContainsFunc(runs, mayHold) {
		return nil, nil
	}
	state, err := readState(ctx, c, text)
	var unusable *inheritedLock
	for _, run := range slices.Backward(runs) {
		if !mayHold(run) {
			continue
		}
		if i := slices.IndexFunc(state.Holders, run.isHolder); i >= 0 {
			l := &inheritedLock{name, run, state.Holders[i], state.Limit, state.Pool}
			if l.holder.Mode != api.Shared || run.canLend() {
				return l, nil
			}
			unusable = cmp.Or(unusable, l) // a run further out may share the lock too
			continue
		}
		// A lease can also be missing because it is another cluster's, or was inherited from a run that is long over.
		// Acquiring the lock as usual is right then, and safe in any case.
		if !slices.Equal(run.Nodes, o.nodes.AddrTexts()) || state.HoldersNext != 0 {
			continue
		}
		if !run.canLend() {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("confirm that the outer lockd run holds %s: %w", text, err)
		}
		return nil, fmt.Errorf("%w: the outer lockd run no longer holds %s", client.ErrLost, text)
	}
	return unusable, nil
}

func readState(ctx context.Context, c *client.Client, name string) (client.State, error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	for state, err := range c.Watch(ctx, name) {
		return state, err
	}
	return client.State{}, ctx.Err()
}

func (r outerRun) isHolder(h api.Holder) bool { return h.LeaseID == leaseID(r.Lease) }

func (r outerRun) canLend() bool {
	_, err := r.open()
	return err == nil
}

func (r outerRun) open() (*supervisor.Outer, error) {
	if r.Supervisor == nil {
		return nil, errors.New("no lockd run renews it and stops the command if it is lost")
	}
	outer, err := supervisor.OpenOuter(*r.Supervisor)
	if err != nil {
		return nil, fmt.Errorf("the lockd run that renews it cannot supervise this one: %w", err)
	}
	return outer, nil
}

// errNotBorrowable marks a client.ErrHeld whose holder is an outer run.
var errNotBorrowable = errors.New("by the inherited lease, which this run cannot use")

// findAllInherited returns those of the locks that outer runs hold.
func (o *runOptions) findAllInherited(ctx context.Context, c *client.Client, runs []outerRun, names []string) (
	[]*inheritedLock, error,
) {
	var inherited []*inheritedLock
	for _, name := range names {
		l, err := o.findInherited(ctx, c, runs, name)
		if err != nil {
			return nil, err
		}
		if l != nil {
			inherited = append(inherited, l)
		}
	}
	return inherited, nil
}

func newNotBorrowableError(l *inheritedLock, refusal error) error {
	err := fmt.Errorf("%w: %s/%s, %w: %w", client.ErrHeld, l.name.Namespace, l.name.Lock, errNotBorrowable, refusal)
	if l.holder.HasLongLease() { // a run that queued behind it would wait for days
		return fmt.Errorf("%w\nto work under your long lease, check it with lockd keepalive, "+
			"and give lockd run a second lock instead of this one", err)
	}
	if !errors.Is(refusal, supervisor.ErrBorrowed) {
		err = fmt.Errorf("%w\nif the holder does not wait for this run, unset %s to queue behind it", err, leaseVariable)
	}
	return err
}

// isBlockedBy reports whether this run could not acquire a lock as long as the outer run holds it.
func (o *runOptions) isBlockedBy(l *inheritedLock) bool {
	mode := o.mode()
	if mode != l.holder.Mode || mode == api.Exclusive || !slices.Equal(o.pool, l.pool) {
		return true
	}
	return mode == api.Permit && l.holder.Permits+o.permits > o.permitLimit()
}

// checkBorrowable returns why a lock as the outer run holds it is not what this run asks for.
func (o *runOptions) checkBorrowable(l *inheritedLock) error {
	switch {
	case o.mode() != l.holder.Mode:
		return fmt.Errorf("its mode is %s, not %s", l.holder.Mode, o.mode())
	case !slices.Equal(o.pool, l.pool):
		return fmt.Errorf("its pool is %q, not %q", l.pool, []string(o.pool))
	case o.mode() == api.Permit && (o.permitLimit() != l.limit || o.permits > l.holder.Permits):
		return fmt.Errorf("it has %d of %d permits, not %d of %d",
			l.holder.Permits, l.limit, o.permits, o.permitLimit())
	case o.hold > 0:
		return errors.New("only the outer run can have --hold")
	case o.rank != 0: // a borrowed lock would not compare it
		return errors.New("only the outer run can have --rank")
	}
	return nil
}

// borrowAll borrows all wanted locks from one lease, or none.
func (o *runOptions) borrowAll(inherited []*inheritedLock, wanted int) (*heldLocks, error) {
	lease := inherited[0].from.Lease
	hasOtherLease := func(l *inheritedLock) bool { return l.from.Lease != lease }
	if len(inherited) < wanted || slices.ContainsFunc(inherited, hasOtherLease) {
		return nil, errors.New("it holds only some of the locks; acquire the others in a run of their own")
	}
	return o.borrow(inherited)
}

// borrow borrows all of the locks, or none. The result has the lease of the first.
func (o *runOptions) borrow(inherited []*inheritedLock) (_ *heldLocks, err error) {
	var borrowed []func()
	giveBack := func() {
		for _, giveBack := range borrowed {
			giveBack()
		}
	}
	defer func() {
		if err != nil {
			giveBack()
		}
	}()
	whyEnding := func() string { return "the outer lockd run has lost the lock" }
	held := &heldLocks{lease: inherited[0].from.Lease, whyEnding: whyEnding}
	var lenders []*supervisor.Outer
	held.borrowedRemaining = func() time.Duration {
		least := lenders[0].Remaining()
		for _, outer := range lenders[1:] {
			least = min(least, outer.Remaining())
		}
		return least
	}
	held.release = func(context.Context, outcome) error {
		giveBack()
		return nil
	}
	for _, l := range inherited {
		if err := o.checkBorrowable(l); err != nil {
			return nil, err
		}
		outer, err := l.from.open()
		if err != nil {
			return nil, err
		}
		if o.shared {
			borrowed = append(borrowed, outer.Share())
		} else {
			giveBack, err := outer.Borrow(slices.Index(l.from.Locks, l.name))
			if err != nil {
				return nil, err
			}
			borrowed = append(borrowed, giveBack)
		}
		held.names = append(held.names, fullName(l.name))
		held.tokens = append(held.tokens, l.holder.Token)
		held.slots = append(held.slots, l.holder.Slots[:min(o.permits, len(l.holder.Slots))]...)
		held.resources = append(held.resources, l.holder.Resources[:min(o.permits, len(l.holder.Resources))]...)
		if l.from.Lease != held.lease {
			held.underOtherLeases = append(held.underOtherLeases, fullName(l.name))
		}
		lenders = append(lenders, outer)
	}
	held.borrowed = held.names
	return held, nil
}

// outerRunsEnvironment returns outerRunsVariable for the command of this run. It lists only the locks of
// held.lease for this run, so deeper runs borrow the others from the runs that have lent them to this one.
func (o *runOptions) outerRunsEnvironment(runs []outerRun, s *supervisor.Supervisor, held *heldLocks) (string, error) {
	own := outerRun{Lease: held.lease, Nodes: o.nodes.AddrTexts(), Supervisor: new(s.Address())}
	for _, text := range held.names {
		name, _ := client.ParseName(text) // it was checked
		if !slices.Contains(held.underOtherLeases, fullName(name)) {
			own.Locks = append(own.Locks, name)
		}
	}
	text, err := json.Marshal(append(runs, own))
	return outerRunsVariable + "=" + string(text), err
}
