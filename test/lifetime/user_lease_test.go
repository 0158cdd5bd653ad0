package lifetime

import (
	"context"
	"errors"

	"lockd/api"
)

// A leaseHolder takes all its locks under one long-lived lease. It has one grant at a time.
type leaseHolder struct {
	w        *world
	route    route
	home     string // a namespace
	lease    *lease // nil until the next attempt creates one
	releases int
}

func (w *world) newLeaseHolder(r route, homeOf string) *leaseHolder {
	return &leaseHolder{w: w, route: r, home: lockName(homeOf).Namespace}
}

func (h *leaseHolder) user() user { return user{leaseKind, h.route.name, h.take} }

func (h *leaseHolder) take(ctx context.Context, locks []string) (grant, error) {
	if err := h.ensureLease(ctx); err != nil {
		return grant{}, err
	}
	tokens, err := h.lease.acquire(ctx, locks)
	if hasCode(err, api.LockHeld) {
		return grant{}, err
	}
	if err != nil {
		return grant{}, errors.Join(err, h.dropLease())
	}
	return grant{tokens, h.lease.isValid, h.release}, nil
}

// release alternates between the two ways to release whatever a lease holds: by naming no lock, and
// by naming every lock. Both reach groups in which there is nothing to release.
func (h *leaseHolder) release() error {
	var locks []string
	if h.releases++; h.releases%2 == 1 {
		locks = h.w.locks
	}
	if err := h.lease.release(h.w.ctx, locks); err != nil {
		// The release may still take effect, so no later grant under this lease would be safe.
		return errors.Join(err, h.dropLease())
	}
	return nil
}

func (h *leaseHolder) ensureLease(ctx context.Context) error {
	if h.lease != nil && h.lease.isValid() {
		return nil
	}
	h.close()
	l, err := createLease(ctx, h.w.cluster.rest, h.route, h.home, ttl)
	if err != nil {
		return err
	}
	ctx, l.stopRenewing = context.WithCancel(ctx)
	h.w.background.Go(func() {
		for sleep(ctx, ttl/4) {
			if err := l.renew(ctx, nil); err != nil {
				h.w.logf("lease/%s: renew: %v", h.route.name, err)
			}
		}
	})
	h.lease = l
	return nil
}

func (h *leaseHolder) dropLease() error {
	l := h.lease
	if l == nil {
		return nil
	}
	h.lease = nil
	return l.delete(h.w.ctx)
}

// close gives up the lease. If the cluster cannot be reached, it expires by itself.
func (h *leaseHolder) close() {
	if err := h.dropLease(); err != nil {
		h.w.logf("lease/%s: delete: %v", h.route.name, err)
	}
}
