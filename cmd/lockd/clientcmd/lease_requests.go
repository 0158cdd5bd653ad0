package clientcmd

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/longlease"
)

// Proxies log URLs, so a lease's secret is sent in the body.

// renewLease returns the result of a renewal, also as text. Lost locks are in the result, and are no error. Unless ttl
// is 0, it becomes the lease's TTL.
func (c *call) renewLease(ctx context.Context, secret string, ttl time.Duration) (
	api.KeepaliveResult, json.RawMessage, error,
) {
	if ttl != 0 {
		return c.renewAlone(ctx, secret, longlease.FormatTTL(ttl))
	}
	result, text, err := c.renewInBatch(ctx, secret)
	if err != nil || result.Code == "" {
		return result, text, err
	}
	// A batch reports only the code of a failure. A request for one lease gets the explanation, and is retried at other
	// nodes.
	return c.renewAlone(ctx, secret, "")
}

func (c *call) renewAlone(ctx context.Context, secret, ttl string) (api.KeepaliveResult, json.RawMessage, error) {
	var result api.KeepaliveResult
	renew := client.Request{
		Method: http.MethodPost, Path: "/v1/multilock/keepalive",
		Body: api.MultilockKeepaliveRequest{Lease: secret, TTL: ttl},
	}
	text, err := c.Ask(ctx, renew, &result)
	if !hasCode(err, api.NotHolder) {
		return result, text, err
	}
	result, text, listErr := c.renewInBatch(ctx, secret) // only a batch lists the lost locks
	if listErr != nil || len(result.Lost) == 0 {
		return result, nil, errors.Join(err, listErr)
	}
	return result, text, nil
}

// renewInBatch uses the route for several leases, because only that route lists the lost locks. If the node cannot
// renew the lease, the result has a code.
func (c *call) renewInBatch(ctx context.Context, secret string) (api.KeepaliveResult, json.RawMessage, error) {
	var batch struct{ Results []json.RawMessage }
	var result api.KeepaliveResult
	renew := client.Request{
		Method: http.MethodPost, Path: "/v1/leases/keepalive", Body: api.KeepaliveRequest{Leases: []string{secret}},
	}
	if _, err := c.Ask(ctx, renew, &batch); err != nil {
		return result, nil, err
	}
	if len(batch.Results) != 1 {
		return result, nil, errors.New("the response to the keepalive names other leases")
	}
	err := json.Unmarshal(batch.Results[0], &result)
	return result, batch.Results[0], err
}

// revokeLease ends a lease with all its locks. It returns the response as Ask does.
func (c *call) revokeLease(ctx context.Context, secret string, to any) (json.RawMessage, error) {
	body := api.RevokeRequest{Lease: secret}
	revoke := client.Request{Method: http.MethodPost, Path: "/v1/leases/revoke", IdempotencyKey: rand.Text(), Body: body}
	return c.Ask(ctx, revoke, to)
}
