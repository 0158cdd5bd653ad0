package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"lockd/internal/testing/proc"
)

// The users of a secured etcd. Each has a role of the same name.
const (
	etcdAdmin = "root"
	etcdUser  = "bench"
)

func startEtcd(h *harness, o options) measuredServer {
	s := measuredServer{name: etcdName, ca: o.ca, etcdNodes: make(map[string]*etcdNode)}
	newURL := func() string { return s.ca.url(proc.FreeAddress(h)) }
	var peers, members []string
	for i := range o.nodes {
		s.addrs, peers = append(s.addrs, newURL()), append(peers, newURL())
		members = append(members, fmt.Sprintf("e%d=%s", i, peers[i]))
	}
	for i := range o.nodes {
		name, dir := fmt.Sprint("e", i), h.TempDir()
		n := &etcdNode{harness: h, httpURL: newURL()}
		n.command = []string{o.etcd, "--name", name, "--data-dir", h.TempDir(), "--log-level", "fatal",
			"--listen-client-urls", s.addrs[i], "--advertise-client-urls", s.addrs[i],
			"--listen-client-http-urls", n.httpURL, // on a shared port, net/http would slow down gRPC over TLS
			"--listen-peer-urls", peers[i], "--initial-advertise-peer-urls", peers[i],
			"--initial-cluster", strings.Join(members, ","),
			"--quota-backend-bytes", strconv.Itoa(8 << 30)} // nothing is compacted during a round
		if s.ca != nil {
			files := s.ca.issue(h, dir, name)
			s.caFile = files.ca
			n.command = append(n.command, "--cert-file", files.certificate, "--key-file", files.key,
				"--peer-cert-file", files.certificate, "--peer-key-file", files.key,
				"--peer-trusted-ca-file", files.ca, "--peer-client-cert-auth",
				"--bcrypt-cost", "4") // the minimum, because hundreds of clients log in before each round
		}
		n.start()
		s.etcdNodes[s.addrs[i]], s.processIDs = n, append(s.processIDs, n.processID())
	}
	s.addrs = etcdLeaderFirst(h, s)
	if s.ca != nil {
		s.secret, s.adminSecret = enableEtcdAuth(h, s)
	}
	return s
}

// etcdNode is a process of etcd that can be restarted.
type etcdNode struct {
	harness *harness
	command []string
	httpURL string
	process *exec.Cmd
}

func (n *etcdNode) start() {
	n.process = exec.Command(n.command[0], n.command[1:]...)
	n.process.Env, n.process.Stderr = []string{}, os.Stderr // etcd would take settings from the environment
	n.harness.start(n.process)
}

func (n *etcdNode) processID() int { return n.process.Process.Pid }

func (n *etcdNode) stop() {
	n.harness.check(n.process.Process.Signal(syscall.SIGTERM))
	if err := n.process.Wait(); !errors.As(err, new(*exec.ExitError)) { // etcd raises the signal again
		n.harness.check(err)
	}
}

func (n *etcdNode) awaitReady() {
	proc.Eventually(n.harness, proc.Patience, "etcd is ready", func() bool {
		return proc.GetJSON(n.httpURL, "/readyz").StatusCode == http.StatusOK
	})
}

// dialEtcd connects to one node. The user is ignored if the password is empty.
func dialEtcd(s measuredServer, addr, user, password string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints: []string{addr}, TLS: s.ca.clientConfig(), Username: user, Password: password,
		DialTimeout: proc.Patience, Logger: zap.NewNop(),
	})
}

// etcdLeaderFirst waits for a leader, and returns the addresses of the nodes with the leader's in front.
func etcdLeaderFirst(h *harness, s measuredServer) []string {
	isLeader := func(addr string) bool {
		c, err := dialEtcd(s, addr, etcdAdmin, s.adminSecret)
		h.check(err)
		defer c.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		status, err := c.Status(ctx, addr)
		return err == nil && status.Leader == status.Header.MemberId
	}
	var leader int
	proc.Eventually(h, proc.Patience, "etcd has a leader", func() bool {
		leader = slices.IndexFunc(s.addrs, isLeader)
		return leader >= 0
	})
	return slices.Concat(s.addrs[leader:], s.addrs[:leader])
}

// enableEtcdAuth creates the users, and returns their passwords.
func enableEtcdAuth(h *harness, s measuredServer) (userPassword, adminPassword string) {
	ctx, cancel := context.WithTimeout(context.Background(), proc.Patience)
	defer cancel()
	c, err := dialEtcd(s, s.addrs[0], "", "")
	h.check(err)
	defer c.Close()
	check := func(_ any, err error) { h.check(err) }
	addUser := func(name string) (password string) {
		password = rand.Text()
		check(c.RoleAdd(ctx, name))
		check(c.UserAdd(ctx, name, password))
		check(c.UserGrantRole(ctx, name, name))
		return password
	}
	userPassword, adminPassword = addUser(etcdUser), addUser(etcdAdmin)
	check(c.RoleGrantPermission(ctx, etcdUser, namespacePrefix, clientv3.GetPrefixRangeEnd(namespacePrefix),
		clientv3.PermissionType(clientv3.PermReadWrite)))
	check(c.AuthEnable(ctx))
	return userPassword, adminPassword
}

// compactEtcd discards the history. Otherwise the mutex would scan the deleted keys of all earlier rounds.
func compactEtcd(ctx context.Context, h *harness, s measuredServer) {
	ctx, cancel := context.WithTimeout(ctx, proc.Patience)
	defer cancel()
	c, err := dialEtcd(s, s.addrs[0], etcdAdmin, s.adminSecret)
	h.check(err)
	defer c.Close()
	latest, err := c.Get(ctx, namespacePrefix)
	h.check(err)
	_, err = c.Compact(ctx, latest.Header.Revision, clientv3.WithCompactPhysical())
	h.check(err)
}

// etcdClient has one connection, to the leader, which is where etcd is fastest.
type etcdClient struct {
	*clientv3.Client
	usesMutex bool
	renews    bool
	ttl       time.Duration // of the leases; 0: the default of etcd's library
	sessions  []*concurrency.Session
}

// newEtcdClient uses etcd's fair mutex where single locks collide, as lockd is fair too. Everywhere else, it uses
// transactions, which are cheaper and can take several locks.
func newEtcdClient(s measuredServer, w lockWorkload) (*etcdClient, error) {
	c, err := dialEtcd(s, s.addrs[0], etcdUser, s.secret)
	usesMutex := w.collides() && w.locksPerPair == 1
	return &etcdClient{Client: c, usesMutex: usesMutex, renews: w.isRenewal, ttl: w.ttl}, err
}

// newLocker grants a lease for all locks of a worker. It is revoked by Close.
func (c *etcdClient) newLocker(ctx context.Context) (locker, error) {
	session, err := concurrency.NewSession(c.Client, concurrency.WithContext(ctx),
		concurrency.WithTTL(int(c.ttl.Seconds())))
	if err != nil {
		return nil, err
	}
	c.sessions = append(c.sessions, session)
	if c.usesMutex {
		return etcdWorker{session}.lockMutex, nil
	}
	if c.renews {
		return etcdWorker{session}.createRenewableKeys, nil
	}
	return etcdWorker{session}.createKeys, nil
}

func (c *etcdClient) Close() (err error) {
	for _, session := range c.sessions {
		err = errors.Join(err, session.Close())
	}
	return errors.Join(err, c.Client.Close())
}

// etcdWorker has the lockers of etcd. Their tokens are revisions.
type etcdWorker struct{ session *concurrency.Session }

func (w etcdWorker) lockMutex(ctx context.Context, names []string) (grant, error) {
	mutex := concurrency.NewMutex(w.session, names[0])
	if err := mutex.Lock(ctx); err != nil {
		return grant{}, err
	}
	release := func() error { return mutex.Unlock(ctx) }
	return grant{tokens: []uint64{uint64(mutex.Header().Revision)}, release: release}, nil
}

// createKeys retries a transaction that creates the keys if none of them exists.
func (w etcdWorker) createKeys(ctx context.Context, names []string) (grant, error) {
	conditions, puts := make([]clientv3.Cmp, len(names)), make([]clientv3.Op, len(names))
	for i, name := range names {
		conditions[i] = clientv3.Compare(clientv3.CreateRevision(name), "=", 0)
		puts[i] = clientv3.OpPut(name, "", clientv3.WithLease(w.session.Lease()))
	}
	for {
		response, err := w.session.Client().Txn(ctx).If(conditions...).Then(puts...).Commit()
		if err != nil {
			return grant{}, err
		}
		if response.Succeeded {
			tokens := slices.Repeat([]uint64{uint64(response.Header.Revision)}, len(names))
			return grant{tokens: tokens, release: func() error { return w.deleteKeys(ctx, names) }}, nil
		}
	}
}

func (w etcdWorker) deleteKeys(ctx context.Context, names []string) error {
	if len(names) == 1 { // cheaper than a transaction
		response, err := w.session.Client().Delete(ctx, names[0])
		if err == nil && response.Deleted == 0 {
			return fmt.Errorf("the lock %s was lost", names[0])
		}
		return err
	}
	deletes := make([]clientv3.Op, len(names))
	for i, name := range names {
		deletes[i] = clientv3.OpDelete(name)
	}
	_, err := w.session.Client().Txn(ctx).Then(deletes...).Commit()
	return err
}
