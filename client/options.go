package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"time"

	"lockd/api"
)

// Options replace fields of a Client for one call. A field with its zero value keeps the Client's.
type Options struct {
	Owner    string
	Metadata map[string]string // an empty map that is not nil sends none
	TTL      time.Duration
	Hold     time.Duration
	MaxWait  time.Duration // only for LockWith
	// MaxOutage is for how long after its wait the call keeps retrying while no node serves it. The default and
	// minimum is 10 seconds. With TryLockWith, a scheduled job then waits for the cluster, but not for a holder. A try
	// for exclusive locks with a Hold waits for half the Hold at most, or a late grant could repeat the job that
	// another host has run.
	MaxOutage time.Duration
	// ForJob is for a caller that runs a scheduled job without RunJob, for example under several locks. Its refusal has
	// the node's verdict in Error.Job, for AwaitVerdict. With a Hold, the call gives its lease the real TTL before it
	// returns, so that others can notice a crash. If that takes more than a few seconds, it continues in the background.
	// Like RunJob, it also survives an outage of about half the Hold, up to 5 minutes, when the Hold is over.
	ForJob bool
	// Again, with TryLockWith for one exclusive lock, repeats a job whose last run has reported a failure, even within
	// that run's hold. In all other cases the call fails with ErrHeld, and Error.Detail says why.
	Again bool
	// AllowLongLease permits a TTL above a day, for a lease that is handed to a person, as "lockd acquire" does. After
	// a crash, it keeps others out for all that time. Do not work under such a Lock: a node promises an hour at a time,
	// and the Client does not renew it that often.
	AllowLongLease bool
	// OnWait, if set, is called once before the call joins the queue, with the refusal that names the holders. That
	// costs a request. A superseding call never calls it.
	//
	// Use it instead of TryLock followed by Lock. If TryLock gives up during an outage, its request may still be
	// granted, and Lock would then wait behind that grant for a whole TTL.
	OnWait func(refusal *Error)

	stopMargin time.Duration // how much earlier than usual the lock counts as lost; only Lead sets it
}

// LockWith is Lock with options for this call.
func (c *Client) LockWith(ctx context.Context, o Options, wants ...Want) (*Lock, error) {
	return c.acquire(ctx, c.generation.Load(), c.withDefaults(o), wants, nil)
}

// TryLockWith is TryLock with options for this call.
func (c *Client) TryLockWith(ctx context.Context, o Options, wants ...Want) (*Lock, error) {
	o = c.withDefaults(o)
	o.MaxWait = noWait
	return c.acquire(ctx, &generation{ctx: context.Background()}, o, wants, nil) // no wait for Close to cancel
}

func (c *Client) withDefaults(o Options) Options {
	if o.Metadata == nil {
		o.Metadata = c.Metadata
	} else {
		o.Metadata = maps.Clone(o.Metadata) // a withdrawal needs the same body after the call has returned
	}
	o.Owner, o.TTL = cmp.Or(o.Owner, c.Owner), cmp.Or(o.TTL, c.ttl())
	o.Hold, o.MaxWait = cmp.Or(o.Hold, c.Hold), cmp.Or(o.MaxWait, c.MaxWait)
	return o
}

// check refuses what the cluster would accept, or blame on another field: it sees a Hold as the TTL of the lease.
func (o *Options) check(c *Client) error {
	const maxHold = 24 * time.Hour
	switch {
	case o.Hold > maxHold, o.Hold != c.Hold && o.Hold < time.Millisecond:
		return fmt.Errorf("a Hold of %v is not from 1ms to %v", o.Hold, maxHold)
	case api.IsLongTTL(o.TTL) && !o.AllowLongLease:
		return newLongTTLError(o.TTL)
	case o.TTL < time.Second && o.Hold > o.TTL:
		return fmt.Errorf("a TTL of %v is less than 1s", o.TTL)
	}
	return nil
}

// initialTTL returns the TTL of a new lease, which has to outlast Hold if the program crashes.
func (o *Options) initialTTL() time.Duration { return max(o.TTL, o.Hold) }

// hasTermsOf reports whether a lease with these options is like one of the Client's own.
func (o *Options) hasTermsOf(c *Client) bool {
	return o.Owner == c.Owner && o.TTL == c.ttl() && o.Hold == c.Hold && maps.Equal(o.Metadata, c.Metadata)
}
