// Package lockdtest runs a node of lockd within a test, so that a program can be tested
// for what it does when it loses a lock:
//
//	node := lockdtest.Start(t)
//	worker := startWorker(node.Client())
//	node.Expire("jobs/nightly")
//	worker.waitUntilStopped()
//
// The node keeps its data in a directory of the test and listens on a free port of
// 127.0.0.1. It ends with the test. It allows everything, and ignores access tokens.
package lockdtest

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/client"
	"lockd/consensus/storage"
	"lockd/consensus/transport"
	"lockd/httpapi"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding"
	"lockd/sharding/routing"
	"lockd/sharding/systemgroup"
)

// The settings of the node. The election timeout is the default one: a node takes a pause of half of it for a
// standstill and postpones its timers, which a shorter one would make it do all the time on a busy machine.
const (
	heartbeatInterval = 20 * time.Millisecond
	electionTimeout   = 500 * time.Millisecond
	snapshotBytes     = 16 << 20
	startTimeout      = 30 * time.Second
	stopTimeout       = 5 * time.Second
	readyPollInterval = 5 * time.Millisecond
)

// ClientTTL is the TTL of the clients that Node.Client returns. A client notices within
// a third of it that a lock was taken away.
const ClientTTL = 3 * time.Second

// Node is a cluster of one node. Its methods may be called from many goroutines.
type Node struct {
	t       testing.TB
	addr    string
	service *sharding.Node
	gate    sync.RWMutex
}

// Start starts a node and returns when it is ready.
func Start(t testing.TB) *Node {
	t.Helper()
	rest, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal("lockdtest: ", err)
	}
	peers, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal("lockdtest: ", err)
	}
	fatal := func(err error) { t.Error("lockdtest: the node has failed: ", err) }
	store, err := storage.OpenPebble(storage.PebbleConfig{
		FS: vfs.Default, Dir: t.TempDir(), NewestFormat: lease.Format, Logger: zerolog.Nop(), OnFatal: fatal,
	})
	if err != nil {
		t.Fatal("lockdtest: ", err)
	}
	const name = "test"
	service, err := sharding.Open(context.Background(), sharding.Config{
		Name: name, Hello: transport.Hello{Listen: rest.Addr().String(), PeerListen: peers.Addr().String(), Version: "test"}, Listener: peers,
		Cluster: systemgroup.Config{InitialMembers: []routing.Member{{Name: name, PeerAddr: peers.Addr().String()}}, GroupCount: 1},
		Store:   store, Heartbeat: heartbeatInterval, ElectionTimeout: electionTimeout, SnapshotBytes: snapshotBytes,
		Fatal: fatal, Logger: zerolog.Nop(),
	})
	if err != nil {
		t.Fatal("lockdtest: ", errors.Join(err, store.Close()))
	}
	n := &Node{t: t, addr: rest.Addr().String(), service: service}
	restAPI := httpapi.New(httpapi.Config{ClusterID: service.ClusterID}, service)
	server := httpapi.NewHTTPServer(restAPI)
	server.Handler = ignoreAccessTokens(server.Handler)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(&gatedListener{rest, &n.gate}) }) // ends with Shutdown
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		if server.Shutdown(ctx) != nil {
			server.Close()
		}
		serving.Wait()
		restAPI.CloseStreams()
		if err := service.Close(); err != nil {
			t.Error("lockdtest: close the node: ", err)
		}
	})
	for began := time.Now(); len(service.NotReadyGroups()) > 0; time.Sleep(readyPollInterval) {
		if time.Since(began) > startTimeout {
			t.Fatal("lockdtest: the node is not ready after ", startTimeout)
		}
	}
	return n
}

// ignoreAccessTokens serves clients that have taken the token of a real cluster from the developer's environment. The
// node would refuse that token as unknown.
func ignoreAccessTokens(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Authorization")
		next.ServeHTTP(w, r)
	})
}

// Addr returns the address of the REST API, for client.New and LOCKD_ADDR.
func (n *Node) Addr() string { return n.addr }

// Client returns a client of the node with a TTL of ClientTTL. Unlike one from client.New, it ignores the LOCKD_
// variables of the environment. It is closed when the test ends.
func (n *Node) Client() *client.Client {
	c := client.New(n.addr)
	c.TTL = ClientTTL
	// New has taken these from the environment, where they describe a real cluster.
	c.Credentials, c.ClusterID = client.Credentials{}, ""
	c.IgnoreLeaderHints, c.ShuffleAddrs = false, false
	n.t.Cleanup(func() { _ = c.Close() }) // locks that the test has left end with the node
	return c
}

// Expire ends the leases that hold a lock, as if their clients had not renewed them in
// time. All locks of these leases are free then. Each client notices with its next
// keepalive.
func (n *Node) Expire(name string) {
	n.t.Helper()
	if n.endLeases(name) == 0 {
		n.t.Errorf("lockdtest: expire %s: no client holds it", name)
	}
}

// Take takes a lock away from its holders, if there are any, and holds it until the test
// ends. It returns the new fencing token. Clients that wait in the queue get the lock
// before Take does.
func (n *Node) Take(name string) (token uint64) {
	n.t.Helper()
	n.endLeases(name)
	c := n.Client()
	c.Owner = "lockdtest.Take"
	c.MaxWait = startTimeout
	c.TTL = time.Minute // a busy machine must not lose this lock
	l, err := c.Lock(context.Background(), client.Exclusive(name))
	if err != nil {
		n.t.Fatalf("lockdtest: take %s: %v", name, err)
	}
	return l.Token()
}

// endLeases ends the leases that hold a lock, and returns how many there were.
func (n *Node) endLeases(name string) int {
	n.t.Helper()
	lock, err := client.ParseName(name)
	if err != nil {
		n.t.Fatal("lockdtest: ", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	// All pages are read first, so that clients which get the lock meanwhile keep it.
	var holders []*leasepb.Holder
	for read := (api.LockRead{Namespace: lock.Namespace, Lock: lock.Lock}); ; {
		view, _, err := n.service.ReadLock(ctx, read)
		if err != nil {
			n.t.Fatalf("lockdtest: read %s: %v", name, err)
		}
		holders = append(holders, view.Holders...)
		if !view.MoreHolders {
			break
		}
		read.HoldersAfter = holders[len(holders)-1].Token
	}
	for _, holder := range holders {
		end := &leasepb.Command{AtUnixMs: time.Now().UnixMilli(), Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: holder.Lease}}}
		if _, err := n.service.ExecuteCommand(ctx, end); err != nil && !errors.Is(err, lease.ErrLeaseNotFound) {
			n.t.Fatalf("lockdtest: end the lease that holds %s: %v", name, err)
		}
	}
	return len(holders)
}

// Hang stops the node from reading requests and sending answers, as if its process were
// frozen or its network cut. Leases expire all the same. resume ends that.
func (n *Node) Hang() (resume func()) {
	n.gate.Lock()
	resume = sync.OnceFunc(n.gate.Unlock)
	n.t.Cleanup(resume)
	return resume
}
