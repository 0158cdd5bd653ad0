package clientcmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/user"
	"slices"
	"strings"
	"sync"

	"lockd/api"
	"lockd/client"
	"lockd/internal/holding"
)

// newClient returns a client with these options, and a function that tells why its latest
// requests failed, or "". Unless there is an --owner, others see the user, the host and activity. It
// reports if the access token ends soon.
func (o *lockOptions) newClient(activity string, report func(string)) (*client.Client, func() string) {
	o.nodes.IgnoreEmptyAddr(report)
	c := o.nodes.NewClient(report)
	c.TTL, c.MaxWait, c.Metadata = o.ttl, o.maxWait.Duration, o.markedMetadata()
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

// lock takes all locks. If it has to wait, it reports for whom.
func (o *lockOptions) lock(ctx context.Context, c *client.Client, names []string, report func(string)) (*client.Lock, error) {
	if err := o.nodes.CheckClient(c); err != nil {
		return nil, err
	}
	if err := o.nodes.LogIn(ctx, c, o.noWait); err != nil {
		return nil, err
	}
	ctx = withInheritedLeases(ctx)
	warn := report
	if o.isQuiet {
		report = func(string) {} // it would only say for whom the call waits
	}
	if o.anyOne {
		return o.lockAny(ctx, c, names, report)
	}
	onWait := func(reason error) {
		report(fmt.Sprintf("waiting for %s: %v", strings.Join(names, ", "), reason))
		o.warnOfWaitForItself(ctx, names, reason, warn)
	}
	if o.supersedes() {
		defer reportQueue(ctx, c, names[0], onWait)()
	}
	wants := make([]client.Want, len(names))
	for i, name := range names {
		wants[i] = o.want(name)
	}
	hasWaited := false
	lock := o.lockFunc(c, func(refusal *client.Error) {
		hasWaited = true
		onWait(refusal)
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

// warnOfWaitForItself warns of each lock for which a call waits while an inherited lease holds it. The call still
// waits, because it may be a background job that the holder does not wait for.
func (o *lockOptions) warnOfWaitForItself(ctx context.Context, names []string, reason error, report func(string)) {
	refusal, isRefused := errors.AsType[*client.Error](reason)
	if !isRefused {
		return
	}
	isInherited := func(h api.Holder) bool {
		arePermits := h.Mode == api.Permit && o.mode() == api.Permit // another holder's release may make room
		return !arePermits && slices.Contains(holding.Inherited(ctx), h.LeaseID)
	}
	for _, l := range refusedLocks(refusal, names) {
		if slices.ContainsFunc(l.Holders, isInherited) {
			report(fmt.Sprintf("warning: %s is held by an inherited lease, so this call may wait for itself; "+
				"if the holder does not wait for it, unset %s", fullName(l.LockName), leaseVariable))
		}
	}
}

// refusedName returns the lock that the refusal's own fields describe.
func refusedName(refusal *client.Error, names []string) api.LockName {
	if len(refusal.BlockedBy) > 0 {
		return refusal.BlockedBy[0].LockName
	}
	name, _ := client.ParseName(names[0]) // it was checked
	return name
}

// refusedLocks returns the locks as far as a refusal shows them.
func refusedLocks(refusal *client.Error, names []string) []api.LockState {
	locks := []api.LockState{{
		LockName: refusedName(refusal, names),
		Holders:  refusal.Holders, Reserved: refusal.Reserved, ClosedForMillis: refusal.ClosedForMillis,
	}}
	for _, other := range refusal.BlockedBy {
		if other.LockName != locks[0].LockName {
			locks = append(locks, api.LockState{LockName: other.LockName, Holders: other.Holders})
		}
	}
	return locks
}

// isRefusal reports whether others have a lock, or have superseded the call.
func isRefusal(err error) bool {
	return errors.Is(err, client.ErrHeld) || errors.Is(err, client.ErrSuperseded)
}

// lockFunc acquires locks, as client.Client.Lock and TryLock do.
type lockFunc func(context.Context, ...client.Want) (*client.Lock, error)

// lockFunc returns the one call that acquires the locks. A second call may follow only a refusal: after an unknown
// outcome, it could wait behind the grant of the first.
func (o *lockOptions) lockFunc(c *client.Client, onWait func(*client.Error)) lockFunc {
	options := client.Options{ForJob: o.isJob, Again: o.again, AllowLongLease: o.allowsLongLease}
	if o.noWait {
		options.MaxOutage = o.maxOutage
		return func(ctx context.Context, wants ...client.Want) (*client.Lock, error) {
			l, err := c.TryLockWith(ctx, options, wants...)
			return l, o.nodes.ExplainRefusal(err)
		}
	}
	options.OnWait = onWait
	return func(ctx context.Context, wants ...client.Want) (*client.Lock, error) {
		l, err := c.LockWith(ctx, options, wants...)
		return l, o.nodes.ExplainRefusal(err)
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

// lockWithOptionalSlots calls lock. If the cluster cannot give the slots of --limit, because the permits are too
// many, it removes them from wants and calls lock again. A request with another fault is refused again.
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
