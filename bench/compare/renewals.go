package main

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// renewalFunc returns the function that a worker calls for each renewal. Its first call acquires the worker's lock.
func (r *pairRunner) renewalFunc(name string, lock locker) func(context.Context) error {
	var held *grant
	return func(ctx context.Context) error {
		if held == nil {
			g, err := lock(ctx, []string{name})
			if err != nil {
				return err
			}
			held = &g
			r.mu.Lock()
			r.stillHeld = append(r.stillHeld, g)
			r.mu.Unlock()
		}
		return held.renew()
	}
}

// releaseRenewedLocks must be called after the workers have finished.
func (r *pairRunner) releaseRenewedLocks() (err error) {
	for _, g := range r.stillHeld {
		err = errors.Join(err, g.release())
	}
	return err
}

// requestsOfCurl is the number of requests that lockRenewAndRelease sends.
const requestsOfCurl = 3

// lockRenewAndRelease does what the script around a short job does.
func lockRenewAndRelease(ctx context.Context, lock locker, names []string) error {
	g, err := lock(ctx, names)
	if err != nil {
		return err
	}
	return errors.Join(g.renew(), g.release())
}

// createRenewableKeys is createKeys with a gRPC stream for the renewals, which is etcd's cheapest way. KeepAliveOnce
// would open a stream for each.
func (w etcdWorker) createRenewableKeys(ctx context.Context, names []string) (grant, error) {
	g, err := w.createKeys(context.WithoutCancel(ctx), names)
	if err != nil {
		return grant{}, err
	}
	stream, err := etcdserverpb.NewLeaseClient(w.session.Client().ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return grant{}, err
	}
	g.renew = func() error {
		if err := stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: int64(w.session.Lease())}); err != nil {
			return err
		}
		response, err := stream.Recv()
		if err == nil && response.TTL <= 0 {
			return errors.New("the lease has expired")
		}
		return err
	}
	return g, nil
}
