package virtual

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/users"
)

// virtualClient is a user's program on its own host. It reuses its connections.
type virtualClient struct {
	restClient *client.Client
}

// newClient creates a client, which is closed at the end of the test.
func (c *virtualCluster) newClient(name string) *virtualClient {
	nic := c.network.AttachHost(name)
	transport := &http.Transport{
		DialContext:        func(ctx context.Context, _, addr string) (net.Conn, error) { return nic.Dial(ctx, addr) },
		DisableCompression: true,
	}
	c.t.Cleanup(transport.CloseIdleConnections) // runs before closeCluster, which was registered earlier
	restClient := client.New(c.restAddresses()...)
	restClient.HTTPClient = &http.Client{Transport: users.SingleAttempt{Transport: transport}}
	return &virtualClient{restClient}
}

func (c *virtualCluster) restAddresses() (addrs []string) {
	for _, n := range c.nodes {
		addrs = append(addrs, n.host()+restPort)
	}
	return addrs
}

// response is the answer of a node to one request. The StatusCode is 0 if there is none.
type response struct {
	users.RESTAnswer
	err                error
	SentAt, ReceivedAt time.Time
}

func (a response) String() string {
	return fmt.Sprintf("status %d %s (%s) %v, token %d, lease %s", a.StatusCode, a.Code, a.Detail, a.err, a.Token, a.LeaseID)
}

type requestBody map[string]any

const (
	// responseTimeout is how long a user waits for an answer, besides the wait of the
	// request. The node may take 5 s, and the network the rest.
	responseTimeout = 6 * time.Second
	// longestRequest is the time limit of requests that can wait for a lock for up to 5 minutes.
	longestRequest = 6 * time.Minute
)

// sendRequest sends one request and waits for its answer. key is the idempotency key, or
// "".
func (c *virtualClient) sendRequest(ctx context.Context, method string, n *virtualNode, path, key string, body any) (a response) {
	ctx, cancel := context.WithTimeout(ctx, longestRequest)
	defer cancel()
	a.SentAt = time.Now()
	request := client.Request{Method: method, Path: path, IdempotencyKey: key, Body: body}
	a.RESTAnswer, _, a.err = users.ReadAnswer(c.restClient.SendTo(ctx, n.host()+restPort, request))
	a.ReceivedAt = time.Now()
	return a
}

func lockName(namespace, lock string) api.LockName {
	return api.LockName{Namespace: namespace, Lock: lock}
}

func (c *virtualClient) acquireLock(ctx context.Context, n *virtualNode, l api.LockName, key string, b requestBody) response {
	return c.sendRequest(ctx, http.MethodPost, n, l.Path()+"/acquire", key, b)
}

func (c *virtualClient) releaseLock(ctx context.Context, n *virtualNode, l api.LockName, lease string, token uint64) response {
	return c.sendRequest(ctx, http.MethodPost, n, l.Path()+"/release", "", requestBody{"lease": lease, "token": token})
}

func (c *virtualClient) renewLease(ctx context.Context, n *virtualNode, lease string) response {
	return c.sendRequest(ctx, http.MethodPost, n, "/v1/leases/"+lease+"/keepalive", "", nil)
}

// readLock reads a lock. A query of "?consistency=stale" reads the node's own replica, which may be
// behind.
func (c *virtualClient) readLock(ctx context.Context, n *virtualNode, l api.LockName, query string) response {
	return c.sendRequest(ctx, http.MethodGet, n, l.Path()+query, "", nil)
}
