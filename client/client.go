// Package client takes locks from a lockd cluster and keeps them.
//
//	c := client.New("10.0.0.1:8080", "10.0.0.2:8080", "10.0.0.3:8080")
//	l, err := c.Lock(ctx, client.Exclusive("jobs/nightly"))
//	if err != nil {
//		return err
//	}
//	defer l.Unlock()
//	return report(l.Context(), l.Token())
//
// A Client renews its locks in the background. If that fails for too long, the
// lock's Context is done before another client can get the lock, so work under
// that context never runs beside the next holder's. Two cases are left, and both
// need the lock's Token at the resource behind the lock: a machine that stands
// still while its lock expires, and an operator who takes a lock away without
// waiting for its holder.
//
// Rules that the package keeps:
//   - a lock counts as held for as long as the cluster has promised, counted from
//     the moment at which the request was sent, and less a margin for clocks that
//     differ in speed; the time during which the machine sleeps counts;
//   - all locks of a Client are renewed together, by one request in each third of
//     the TTL;
//   - a request that waits is repeated under the same Idempotency-Key, at another
//     node, before it ends. So it keeps its place in the queue for any time,
//     whatever happens to connections, proxies and nodes;
//   - each Lock has a lease of its own, which ends when the Lock is released.
//
// The package needs nothing but the standard library. Package lockdtest starts a
// node for tests of programs that use a Client.
package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// DefaultTTL is the TTL of a Client that sets none.
const DefaultTTL = 30 * time.Second

// defaultAddr is where a node listens that was started without settings.
const defaultAddr = "127.0.0.1:8080"

// Client takes locks from one cluster. It may be used by many goroutines at the
// same time. The fields must not change after the first call.
type Client struct {
	// Owner tells others who holds the locks, in up to 256 bytes of free text. New
	// sets the names of the program and of the host.
	Owner string
	// Metadata is shown with the locks, 4 KiB at most.
	Metadata map[string]string
	// TTL is for how long a lock stays closed to others after its holder has
	// crashed: 1s to 24h, and DefaultTTL if 0. With a longer TTL, a lock also
	// outlives longer failures of the cluster or the network.
	TTL time.Duration
	// Hold is the least time between two grants: nobody else gets a lock sooner than
	// this after the client has got it, even if it was released or the program has
	// crashed. With an hour, a job that every host starts at about the same time runs
	// once. At most 24h; the default is 0.
	Hold time.Duration
	// MaxWait bounds how long Lock waits for locks that others hold. 0 means until
	// its context ends. Unlike a deadline of that context, MaxWait does not bound
	// the work under the lock.
	MaxWait time.Duration
	// Credentials are for https:// addresses and for nodes that ask who the client is.
	// New takes them from the environment.
	Credentials Credentials
	// IgnoreLeaderHints keeps the client to the addresses that New was given. By default it saves a
	// hop by sending requests to the leader that a node names, once it has confirmed that the address
	// belongs to the same cluster. New sets it unless LOCKD_IGNORE_LEADER_HINTS is empty, 0 or false.
	IgnoreLeaderHints bool
	// HTTPClient sends the requests. It should have no Timeout, and follows no redirects.
	// Nil stands for a client that fits, with the certificates of Credentials.
	HTTPClient *http.Client
	// ObserveCall is called after each request to a node, from many goroutines at
	// the same time, and should return soon. It may be nil. Probes of a leader's address are not reported.
	ObserveCall func(Call)
	// ObserveTokenExpiry is called, in the same way, after each answer that tells when the access
	// token ends. Nodes tell that in its last 14 days.
	ObserveTokenExpiry func(time.Time)

	nodes       *nodeList
	clock       func() time.Duration // see newClock
	defaultHTTP func() (*http.Client, error)
	lastToken   atomic.Pointer[fileToken]
	renewer     *leaseRenewer
	cleanups    backgroundCalls // requests that outlive the call that began them
	probes      backgroundCalls // of leader hints
}

// Call describes one request to one node.
type Call struct {
	Method   string
	Path     string // without the query, and never with the secret of a lease
	Addr     string // base URL of the node
	Status   int    // 0 if there was no answer
	Err      error  // nil if the request succeeded
	Duration time.Duration
}

// New returns a client of the nodes at addrs, such as "10.0.0.1:8080" or
// "https://lockd.example.com". Without addrs, it takes the comma-separated list in
// the environment variable LOCKD_ADDR, or else 127.0.0.1:8080. The nodes may be
// only a part of the cluster, and are asked in turn when one does not answer.
func New(addrs ...string) *Client {
	if len(addrs) == 0 {
		addrs = strings.Split(os.Getenv("LOCKD_ADDR"), ",")
	}
	host, _ := os.Hostname() // "" is a usable name
	c := &Client{
		Owner:       fmt.Sprintf("%s on %s", filepath.Base(os.Args[0]), host),
		nodes:       newNodeList(addrs),
		clock:       newClock(),
		Credentials: CredentialsFromEnvironment(),
	}
	c.IgnoreLeaderHints = ignoreLeaderHintsFromEnvironment()
	c.defaultHTTP = sync.OnceValues(c.newHTTPClient)
	c.renewer = newLeaseRenewer(c)
	return c
}

// Limits of the default HTTP client.
const (
	dialTimeout = 2 * time.Second
	// maxIdleConns is for many goroutines that take locks: each of them needs a
	// connection while it waits.
	maxIdleConns = 100
)

func (c *Client) newHTTPClient() (*http.Client, error) {
	config, err := c.Credentials.TLSConfig()
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         (&net.Dialer{Timeout: dialTimeout}).DialContext,
		TLSHandshakeTimeout: 2 * dialTimeout,
		TLSClientConfig:     config, // with it, the transport leaves HTTP/2 out: see closeIdleConnections
		MaxIdleConns:        maxIdleConns,
		MaxIdleConnsPerHost: maxIdleConns,
		IdleConnTimeout:     time.Minute, // less than that of a node
	}
	return &http.Client{Transport: transport, CheckRedirect: refuseRedirect}, nil
}

// refuseRedirect is for http.Client.CheckRedirect. No node redirects. A redirected request
// for a lock could be sent twice, and would take the access token elsewhere.
func refuseRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

func (c *Client) httpClient() (*http.Client, error) {
	if c.HTTPClient == nil {
		return c.defaultHTTP()
	}
	own := *c.HTTPClient
	own.CheckRedirect = refuseRedirect
	return &own, nil
}

// closeIdleConnections has the next requests open new connections. When a node did not answer, the
// connections that are left may be as dead as that of the request, although the node can be
// reached again. HTTP/2 would go on using a single dead connection.
func (c *Client) closeIdleConnections() {
	if httpClient, err := c.httpClient(); err == nil { // else no request was sent
		httpClient.CloseIdleConnections()
	}
}

func (c *Client) ttl() time.Duration {
	return cmp.Or(c.TTL, DefaultTTL)
}

// Lock takes all locks, or waits for them, first come, first served, until ctx
// ends. Locks that are taken together cannot deadlock. While no node answers, Lock
// goes on asking.
//
// The context of the Lock is derived from ctx. So ctx should be that of the work:
// MaxWait bounds the time that Lock waits.
//
// The error is ErrHeld if others held a lock until MaxWait or the deadline of ctx
// was over. The error also is that of ctx if ctx has ended.
func (c *Client) Lock(ctx context.Context, wants ...Want) (*Lock, error) {
	return c.acquire(ctx, wants, c.MaxWait)
}

// TryLock takes all locks, or returns ErrHeld if others hold one of them. It gives
// up after a few seconds if no node answers.
func (c *Client) TryLock(ctx context.Context, wants ...Want) (*Lock, error) {
	return c.acquire(ctx, wants, noWait)
}

// Close releases all locks that are still held, and waits until requests have
// ended that clean up after calls which were cancelled. A program that exits right
// after a cancelled Lock should call Close: else a lock that was just being granted
// stays closed until its TTL is over. The Client can be used again.
func (c *Client) Close() error {
	var errs []error
	for _, l := range c.renewer.heldLocks() {
		errs = append(errs, l.Unlock())
	}
	c.cleanups.Wait()
	c.nodes.cancelProbes()
	c.probes.Wait()
	c.closeIdleConnections()
	return errors.Join(errs...)
}
