// Package client acquires locks from a lockd cluster and keeps them.
//
//	c := client.New("10.0.0.1:8080", "10.0.0.2:8080", "10.0.0.3:8080")
//	l, err := c.Lock(ctx, client.Exclusive("jobs/report"))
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
//   - a request that waits is repeated under the same Idempotency-Key before it
//     ends. So it keeps its place in the queue for any time. No request waits much
//     longer than the TTL, so waiters that die or freeze together delay the others
//     by at most two TTLs and five seconds;
//   - a crowd of calls for one lock needs only a few dozen connections, and never
//     takes the one for renewals;
//   - concurrent calls for single locks share requests, without waiting for a timer,
//     and a busy client sends those over streams unless LOCKD_NO_STREAMS is 1;
//   - each Lock has a lease of its own, which ends when the Lock is released,
//     unless it has borrowed an enclosing lock.
//
// Acquire a lock once, and pass the *Lock to your helpers, because a second exclusive
// call for the same lock waits for the first. Wait for all helpers before Unlock.
//
// A call is nested in a Lock if its context is derived from that Lock's Context. A
// shared call inside the same shared lock borrows the enclosing grant where it would
// otherwise wait behind a writer, and so for itself. Any other wait for an enclosing
// lock causes a warning. The call still waits, which is right for a background task
// that the holder does not wait for.
//
// The package needs nothing but the standard library. Package lockdtest starts a
// node for tests of programs that use a Client.
package client

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// DefaultTTL is the TTL of a Client that sets none.
const DefaultTTL = 30 * time.Second

// defaultAddr is where a node listens that was started without settings.
const defaultAddr = "127.0.0.1:8080"

// Client acquires locks from one cluster. It may be used by many goroutines at the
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
	// ClusterID, if set, makes the client skip the nodes of other clusters. If all nodes are such, Lock, TryLock and
	// Do fail with the code api.WrongCluster. "lockd cluster status" shows the id. New takes it from LOCKD_CLUSTER_ID.
	ClusterID string
	// IgnoreLeaderHints keeps the client to the addresses that New was given. By default it saves a
	// hop by sending requests to the leader that a node names, once it has confirmed that the address
	// belongs to the same cluster. New sets it unless LOCKD_IGNORE_LEADER_HINTS is empty, 0 or false.
	IgnoreLeaderHints bool
	// ShuffleAddrs has the client use its addresses in a random order, so that a fleet spreads over the nodes. New sets
	// it if LOCKD_SHUFFLE_ADDRS is 1 or true.
	ShuffleAddrs bool
	// NoLocalQueue sends every call to the cluster immediately, whatever number of connections that takes. By default,
	// 32 calls wait there for one lock, and further ones wait in the client, where other clients can overtake them.
	NoLocalQueue bool
	// HTTPClient sends the requests. It should have no Timeout, and follows no redirects.
	// Nil stands for a client that fits, with the certificates of Credentials. Only that one
	// treats each address of a DNS name as a node, and sends batches over streams.
	HTTPClient *http.Client
	// ObserveCall is called after each request to a node, from many goroutines at
	// the same time, and should return soon. It may be nil. Probes of a leader's address are not reported, nor
	// are batches at nodes that take none, or a request that is cancelled because another node was faster.
	// A batch on a stream counts as a request.
	ObserveCall func(Call)
	// ObserveTokenExpiry is called, in the same way, after each answer that tells when the access
	// token ends. Nodes tell that in its last 14 days.
	ObserveTokenExpiry func(time.Time)
	// ObserveWarning is called, in the same way, with a problem that fails no call, such as nodes that stay
	// unreachable, or addresses that lead to two clusters. If it is nil, warnings go to package log.
	ObserveWarning func(text string)

	nodes      *nodeList
	clock      func() time.Duration // see newClock
	addrErr    error                // a malformed address fails every request
	addrFile   addressFile
	lookupIP   func(ctx context.Context, host string) ([]netip.Addr, error)
	transports transports
	generation atomic.Pointer[generation]
	lastToken  atomic.Pointer[fileToken]
	renewer    *leaseRenewer
	batcher    *batcher
	cleanups   backgroundCalls // requests that outlive the call that began them
	probes     backgroundCalls // of leader hints

	directoryTokenFile string // Credentials.AccessTokenFile, if New has taken it from LOCKD_CLIENT_DIR
	outerTokenFile     string // LOCKD_TOKEN_FILE, if using it would fail with outerTokenErr
	outerTokenErr      error

	areStreamsOff         bool
	streamPolicy          streamPolicy // for batches
	multilockStreamPolicy streamPolicy

	lateKeepalives    lateKeepalives
	pace              pace
	contention        contention
	crowd             *crowd
	supersedeLines    supersedeLines
	shuffleOnce       sync.Once
	nextOutageWarning atomic.Int64 // on the client's clock

	firstCluster        atomic.Pointer[clusterSighting]
	foreignStreak       atomic.Int64 // responses since the last one of the wanted cluster
	hasWarnedOfClusters atomic.Bool
}

// Call describes one request to one node.
type Call struct {
	Method   string
	Path     string // without the query, and never with the secret of a lease
	Addr     string // base URL of the node, without a password
	Status   int    // 0 if there was no answer
	Err      error  // nil if the request succeeded
	Duration time.Duration
}

// New returns a client of the nodes at addrs, such as "10.0.0.1:8080" or
// "https://lockd.example.com". Without addrs, it takes the comma-separated list in
// the environment variable LOCKD_ADDR, or else the addresses in the directory
// LOCKD_CLIENT_DIR, which "lockd access token --save" writes. If neither is set, it
// uses 127.0.0.1:8080. The nodes may be only a part of the cluster, and are asked in
// turn when one does not answer. When none does, addresses from the directory are read again.
//
// Each IP address of a DNS name counts as a node. A URL may have a path, and user:password for a proxy. If an address
// is malformed, or the directory has none, Check and the calls that choose a node fail.
func New(addrs ...string) *Client {
	var err error
	var addrPath string
	if len(addrs) == 0 {
		addrs, addrPath, err = findAddrs()
	} else if addrs, err = cleanAddrs(addrs); err != nil {
		err = fmt.Errorf("the addresses of the nodes: %w", err)
	}
	host, _ := os.Hostname() // "" is a usable name
	c := &Client{
		Owner:       fmt.Sprintf("%s on %s", filepath.Base(os.Args[0]), host),
		nodes:       newNodeList(addrs),
		addrErr:     err,
		addrFile:    addressFile{path: addrPath},
		crowd:       newCrowd(),
		clock:       newClock(),
		lookupIP:    lookupIP,
		Credentials: CredentialsFromEnvironment(),
		ClusterID:   os.Getenv("LOCKD_CLUSTER_ID"),
	}
	c.IgnoreLeaderHints, c.ShuffleAddrs = ignoreLeaderHintsFromEnvironment(), isSwitchedOn("LOCKD_SHUFFLE_ADDRS")
	c.areStreamsOff = isSwitchedOn("LOCKD_NO_STREAMS")
	if os.Getenv("LOCKD_TOKEN_FILE") == "" {
		c.directoryTokenFile = c.Credentials.AccessTokenFile
	}
	if c.outerTokenErr = checkOuterToken(); c.outerTokenErr != nil {
		c.outerTokenFile = c.Credentials.AccessTokenFile // the program may still replace it
	}
	c.generation.Store(newGeneration())
	c.renewer = newLeaseRenewer(c)
	c.batcher = newBatcher(c)
	return c
}

// Check returns the error that every request would fail with, such as a malformed address or token, or a file that
// cannot be read. It sends nothing.
func (c *Client) Check() error {
	if c.addrErr != nil {
		return c.addrErr
	}
	if _, err := c.wantedCluster(); err != nil {
		return err
	}
	if _, err := c.httpClient(context.Background(), c.nodes.named().bases[0], &Request{}); err != nil {
		return err
	}
	_, err := c.accessToken()
	if err == nil && !slices.ContainsFunc(c.nodes.named().bases, c.canAuthorizeAt) {
		return newPlainTextError(c.nodes.named().bases[0])
	}
	return err
}

func (c *Client) ttl() time.Duration {
	return cmp.Or(c.TTL, DefaultTTL)
}

// initialTTL returns the TTL of a new lease, which has to outlast Hold if the program crashes.
func (c *Client) initialTTL() time.Duration {
	return max(c.ttl(), c.Hold)
}

// Lock acquires all locks, or waits for them, first come, first served, until ctx
// ends. Locks that are acquired together cannot deadlock. While no node answers, Lock
// goes on asking.
//
// The context of the Lock is derived from ctx. So ctx should be that of the work:
// MaxWait bounds the time that Lock waits.
//
// The error is ErrHeld if others held a lock until MaxWait or the deadline of ctx
// was over. The error also is that of ctx if ctx has ended, and ErrClosed after Close.
// It is ErrSuperseded if a newer call has taken the place of a Want with Supersede.
//
// Inside a lock with the same name, see the package's comment on nested calls.
func (c *Client) Lock(ctx context.Context, wants ...Want) (*Lock, error) {
	return c.LockWith(ctx, Options{}, wants...)
}

// TryLock acquires all locks, or returns ErrHeld if others hold one of them. It gives
// up after ten seconds if no node answers.
func (c *Client) TryLock(ctx context.Context, wants ...Want) (*Lock, error) {
	return c.TryLockWith(ctx, Options{}, wants...)
}
