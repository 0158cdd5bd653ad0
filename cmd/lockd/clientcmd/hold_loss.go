package clientcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/clientcmd/connect"
)

// keepRemainingLocks keeps what is left of a lost Lock until ctx is done. It returns the lease, or "" if nothing is
// left. The client stops renewing when one of several locks is taken away, but unlike lockd run, lockd hold cannot stop
// the work under the others. It promises the program no more time, so a failed keepalive only waits for the next one.
func (h *holder) keepRemainingLocks(ctx context.Context, l *client.Lock) string {
	if len(l.Tokens()) == 1 {
		<-ctx.Done()
		return ""
	}
	lease := l.Lease()
	ticker := time.NewTicker(h.options.ttl / 4)
	defer ticker.Stop()
	for ctx.Err() == nil {
		var response api.KeepaliveResults
		keepalive := client.Request{Path: "/v1/leases/keepalive", Body: &api.KeepaliveRequest{Leases: []string{lease}}}
		if err := h.post(ctx, keepalive, &response); err == nil && len(response.Results) == 1 {
			if response.Results[0].Code == api.LeaseNotFound {
				<-ctx.Done()
				return ""
			}
			lease = cmp.Or(response.Results[0].Lease, lease) // it changes with the cluster's lease key
		}
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
	return lease
}

// releaseRemainingLocks releases what keepRemainingLocks has kept. Unlock would send nothing after the last deadline
// that the client knows of.
func (h *holder) releaseRemainingLocks(lease string, holdUntil time.Time, ended *outcome) {
	if ended != nil {
		ended = new(afterLoss(*ended))
	}
	release := api.ReleaseRequest{Lease: lease}
	if delay := time.Until(holdUntil); delay > 0 {
		release.LockDelay = delay.String()
	}
	request := client.Request{Path: "/v1/multilock/release", IdempotencyKey: rand.Text()}
	err := sendRelease(release, ended, func(body api.ReleaseRequest) error {
		request.Body = body
		return h.post(context.Background(), request, nil)
	})
	if err != nil && !errors.Is(err, client.ErrLost) {
		h.report("the remaining locks stay held until their TTL is over: " + err.Error())
	}
}

func (h *holder) post(ctx context.Context, r client.Request, response any) error {
	ctx, cancel := context.WithTimeout(ctx, min(h.options.ttl/2, connect.DefaultCallTimeout))
	defer cancel()
	r.Method = http.MethodPost
	return h.client.Do(ctx, r, response)
}
