package lifetime

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"time"

	"lockd/api"
	"lockd/client"
)

// A lease is kept through the REST API, by the rules of docs/api.md. None of the clients that we
// ship takes further locks under an existing lease.
type lease struct {
	rest         *client.Client
	addr         string
	stopRenewing context.CancelFunc
	lastGrant    json.RawMessage // the response to the last acquire

	mu         sync.Mutex
	secret     string
	validUntil time.Duration
	isLost     bool // the lease has expired, or has lost a lock
}

// createLease creates a lease that is at home in a namespace. Nothing renews it yet.
func createLease(ctx context.Context, rest *client.Client, r route, home string, ttl time.Duration) (*lease, error) {
	l := &lease{rest: rest, addr: r.addrs[0], stopRenewing: func() {}}
	body := map[string]string{"namespace": home, "ttl": ttl.String(), "owner": "lease/" + r.name}
	var created api.Grant
	sent := now()
	request := client.Request{Method: http.MethodPost, Path: "/v1/leases", Body: body}
	if err := l.send(ctx, request, &created); err != nil {
		return nil, err
	}
	l.secret = created.Lease
	l.extend(sent, created.Validity)
	return l, nil
}

// send sends a request once. A retry could leave a copy on its way that has not taken effect yet.
func (l *lease) send(ctx context.Context, r client.Request, response any) error {
	ctx, cancel := context.WithTimeout(ctx, lockWait+2*time.Second)
	defer cancel()
	return sendOnce(ctx, l.rest, l.addr, r, response)
}

func (l *lease) sendKeyed(ctx context.Context, path string, body, response any) error {
	request := client.Request{Method: http.MethodPost, Path: path, Body: body, IdempotencyKey: rand.Text()}
	return l.send(ctx, request, response)
}

func (l *lease) currentSecret() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.secret
}

// extend applies the promise in the response to a request that was sent at a time.
func (l *lease) extend(sent time.Duration, v api.Validity) {
	l.mu.Lock()
	defer l.mu.Unlock()
	promised := time.Duration(v.WaitedMillis+v.ExpiresInMillis) * time.Millisecond
	l.validUntil = max(l.validUntil, sent+promised*98/100)
}

func (l *lease) isValid() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.isLost && now() < l.validUntil
}

// renew sends one keepalive. body may change the TTL.
func (l *lease) renew(ctx context.Context, body any) error {
	return l.sendKeepalive(ctx, post("/v1/leases/"+l.currentSecret()+"/keepalive", "", body))
}

func (l *lease) sendKeepalive(ctx context.Context, r client.Request) error {
	var result api.KeepaliveResult
	sent := now()
	err := l.send(ctx, r, &result)
	if err == nil {
		l.noteRenewal(sent, result)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isLost = l.isLost || hasCode(err, api.LeaseNotFound) || hasCode(err, api.NotHolder)
	return err
}

func (l *lease) noteRenewal(sent time.Duration, result api.KeepaliveResult) {
	l.mu.Lock()
	l.isLost = l.isLost || len(result.Lost) > 0
	if result.Lease != "" {
		l.secret = result.Lease
	}
	l.mu.Unlock()
	l.extend(sent, result.Validity)
}

// acquire takes one lock, or several at once, and returns their tokens.
func (l *lease) acquire(ctx context.Context, locks []string) ([]uint64, error) {
	options, names := api.AcquireOptions{Lease: l.currentSecret(), Wait: lockWait.String()}, lockNames(locks)
	path, body := names[0].Path()+"/acquire", any(api.AcquireRequest{AcquireOptions: options})
	if len(names) > 1 {
		path, body = multilockPath, multilockRequest(options, names)
	}
	if err := l.sendKeyed(ctx, path, body, &l.lastGrant); err != nil {
		return nil, err
	}
	var granted api.Grant
	if err := json.Unmarshal(l.lastGrant, &granted); err != nil {
		return nil, err
	}
	if len(names) == 1 {
		return []uint64{granted.Token}, nil
	}
	var tokens []uint64
	for _, g := range granted.Grants {
		tokens = append(tokens, g.Token)
	}
	return tokens, nil
}

// release releases those of the locks that the lease holds, or all its locks if none is named.
func (l *lease) release(ctx context.Context, locks []string) error {
	body := map[string]any{"lease": l.currentSecret()}
	if len(locks) > 0 {
		body["locks"] = lockNames(locks)
	}
	return l.sendKeyed(ctx, "/v1/multilock/release", body, new(struct{}))
}

func (l *lease) delete(ctx context.Context) error {
	l.stopRenewing()
	request := client.Request{Method: http.MethodDelete, Path: "/v1/leases/" + l.currentSecret()}
	return l.send(ctx, request, new(struct{}))
}

func hasCode(err error, code api.ProblemCode) bool {
	problem, ok := errors.AsType[*client.Error](err)
	return ok && problem.Code == code
}
