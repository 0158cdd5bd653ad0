package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"lockd/api"
)

// A function that only starts the leader's work and returns gives the leadership up immediately, and would be called
// hundreds of times a second. After maxBriefTerms in a row that are shorter than briefTerm, Lead warns, and pauses
// between terms.
const (
	briefTerm      = 100 * time.Millisecond
	maxBriefTerms  = 3
	briefTermPause = time.Second
)

// A leader is always at work, so one that is cut off needs time to finish its step before its successor starts. It gets
// as long as under lockd run, but at most a sixth of the TTL, which leaves nearly half of the TTL for renewals.
const maxStopMargin = 5 * time.Second

// Lead runs lead whenever this client leads, that is while it holds the lock name. The
// context of lead is that of the lock, and token is the fencing token. Lead returns
// when ctx ends, with the error of lead, or with ErrClosed after Close.
//
// If the leadership is lost, the context of lead is done. When lead has returned after
// that, with any error, Lead waits for the leadership again. It also does so if lead
// returns nil, which hands the leadership to the next client in the queue. If lead keeps
// returning immediately, Lead warns, and pauses for a second between terms.
//
// If the lock cannot be renewed, the context is done five seconds before a successor can
// start, or a sixth of the TTL if that is less. Each step of lead should be shorter.
//
// Lead adds the metadata election=true, so that monitoring does not report a standby as a stuck job.
func (c *Client) Lead(ctx context.Context, name string, lead func(ctx context.Context, token uint64) error) error {
	return c.LeadWith(ctx, Options{}, name, lead)
}

// LeadWith is Lead with options. Followers see Metadata, such as the leader's address, with Watch.
func (c *Client) LeadWith(
	ctx context.Context, o Options, name string, lead func(ctx context.Context, token uint64) error,
) error {
	g := c.generation.Load()
	o = c.withDefaults(o)
	o.MaxWait = 0
	o.stopMargin = min(maxStopMargin, o.TTL/6)
	o.Metadata = candidateMetadata(o.Metadata)
	briefTerms := 0
	timedLead := func(ctx context.Context, token uint64) error {
		began := c.clock()
		err := lead(ctx, token)
		briefTerms++
		if c.clock()-began >= briefTerm {
			briefTerms = 0
		}
		return err
	}
	for {
		if err := c.leadOnce(ctx, g, o, name, timedLead); err != nil {
			return err
		}
		if briefTerms == maxBriefTerms {
			c.warn(fmt.Sprintf("lead %q: the function keeps returning immediately, which ends the leadership; "+
				"it should run until its context is done", name))
		}
		if briefTerms >= maxBriefTerms {
			pauseCtx, cancel := g.bind(ctx)
			sleep(pauseCtx, briefTermPause)
			cancel()
		}
	}
}

// maxMetadataBytes is the nodes' limit for all keys and values.
const maxMetadataBytes = 4 << 10

// candidateMetadata returns metadata with api.MetadataElection, unless the caller's has its own value or no room.
func candidateMetadata(own map[string]string) map[string]string {
	marked := map[string]string{api.MetadataElection: "true"}
	maps.Copy(marked, own)
	size := 0
	for key, value := range marked {
		size += len(string([]rune(key))) + len(string([]rune(value))) // JSON replaces invalid bytes with longer runes
	}
	if size > maxMetadataBytes {
		return own
	}
	return marked
}

// leadOnce leads once, and returns nil if Lead should go on.
func (c *Client) leadOnce(
	ctx context.Context, g *generation, o Options, name string, lead func(ctx context.Context, token uint64) error,
) error {
	work := &lockWork{done: make(chan struct{}), generation: g}
	defer close(work.done)
	l, err := c.acquire(ctx, g, o, []Want{Exclusive(name)}, work)
	if isForcedEnd(err) {
		return nil // a candidate stays one, as it does when the leadership is taken away
	}
	if err != nil {
		return err
	}
	defer l.Unlock() // also if lead panics
	err = lead(l.Context(), l.Token())
	switch lost := errors.Is(l.Unlock(), ErrLost); {
	case g.err(ctx) != nil:
		return g.err(ctx)
	case lost:
		return nil
	}
	return err
}

// releaseAfterMargin releases the lock of a leader that was told to stop early, and whose function has returned. Its
// lease may still live, and keepalives that the network delivers late would renew it, so that nobody leads for another
// TTL. The margin must pass first, because work that the function has started may still be stopping. Close does not
// wait for any of this, and leaves the lease to expire.
func (l *Lock) releaseAfterMargin() {
	g := l.work.generation
	ctx, cancel := g.bind(context.WithoutCancel(l.ctx))
	defer cancel()
	sleep(ctx, l.marginEndsAt-l.client.clock())
	if g.ctx.Err() != nil {
		return
	}
	releaseCtx, cancelRelease := context.WithTimeout(ctx, unlockTimeout)
	defer cancelRelease()
	err := l.release(releaseCtx, releaseOptions{beganAt: l.client.clock()})
	if err != nil && !errors.Is(err, ErrLost) && g.ctx.Err() == nil {
		l.client.warn(fmt.Sprintf("release %s: no node has confirmed it, so its lease is left to expire: %v",
			describeNames(l.names), err))
	}
}
