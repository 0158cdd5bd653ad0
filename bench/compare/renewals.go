package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"lockd/api"
	"lockd/client"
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

// restClient is a caller without a library: it sends its grant back, to the leader that the acquire has named.
type restClient struct {
	*client.Client
	server measuredServer
}

func (c restClient) newLocker(context.Context) (locker, error) { return c.lock, nil }

func (c restClient) lock(ctx context.Context, names []string) (grant, error) {
	name, err := client.ParseName(names[0])
	if err != nil {
		return grant{}, err
	}
	granted, leader, err := c.post(ctx, c.server.addrs[0], name, "/acquire", json.RawMessage(`{"ttl":"10m"}`))
	if err != nil {
		return grant{}, err
	}
	sendBack := func(path string) error {
		// The context of the workers has ended when their locks are released.
		_, _, err := c.post(context.WithoutCancel(ctx), leader, name, path, granted)
		return err
	}
	return grant{
		renew:   func() error { return sendBack("/keepalive") },
		release: func() error { return sendBack("/release") },
	}, nil
}

func (c restClient) post(ctx context.Context, node string, name api.LockName, path string, body json.RawMessage) (
	response json.RawMessage, leader string, err error,
) {
	r, err := c.SendTo(ctx, node, client.Request{Method: http.MethodPost, Lock: name, Path: path, Body: body})
	if err != nil {
		return nil, "", err
	}
	defer r.Body.Close()
	leader = node
	if addr := r.Header.Get("Lockd-Leader"); addr != "" {
		leader = c.server.ca.url(addr)
	}
	response, err = io.ReadAll(r.Body)
	return response, leader, err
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
