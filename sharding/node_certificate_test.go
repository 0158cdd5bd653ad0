package sharding

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/consensus/storage/memstore"
	"lockd/consensus/transport"
	"lockd/internal/access"
	"lockd/internal/pki"
	"lockd/internal/testing/testca"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// pairLoad takes and releases locks at all nodes.
type pairLoad struct {
	mu       sync.Mutex
	pairs    int
	failures []error
}

func (l *pairLoad) run(ctx context.Context, nodes []*Node, client int) {
	for i := client; ctx.Err() == nil; i++ {
		n := nodes[i%len(nodes)]
		granted, err := n.ExecuteCommand(context.Background(), oneShot("jobs", fmt.Sprint("load-", client), time.Minute, 0))
		if err == nil {
			_, err = n.ExecuteCommand(context.Background(), release(granted.Grants[0]))
		}
		for errors.Is(err, api.ErrOutcomeUnknown) && granted != nil { // clients repeat it then
			if _, err = n.ExecuteCommand(context.Background(), release(granted.Grants[0])); errors.Is(err, lease.ErrLeaseNotFound) {
				err = nil // the first release was done
			}
		}
		l.mu.Lock()
		if l.pairs++; err != nil {
			l.failures = append(l.failures, fmt.Errorf("%s: %w", n.cfg.Name, err))
		}
		l.mu.Unlock()
	}
}

// startLoad runs clients until the returned function is called, which returns their failures.
func startLoad(nodes []*Node) (stop func(t *testing.T)) {
	ctx, cancel := context.WithCancel(context.Background())
	l := &pairLoad{}
	var clients sync.WaitGroup
	for client := range 8 {
		clients.Go(func() { l.run(ctx, nodes, client) })
	}
	return func(t *testing.T) {
		t.Helper()
		cancel()
		clients.Wait()
		if l.pairs < 10 || len(l.failures) > 0 {
			t.Errorf("%d of %d requests failed, such as %v", len(l.failures), l.pairs, l.failures[:min(len(l.failures), 3)])
		}
	}
}

// awaitTopologyThat waits until all nodes have adopted a topology with a property.
func awaitTopologyThat(t *testing.T, nodes []*Node, is string, has func(*routing.Topology) bool) {
	t.Helper()
	for _, n := range nodes {
		deadline := time.After(20 * time.Second)
		for {
			topology, changed := n.core.AdoptedTopology.Watch()
			if has(topology) {
				break
			}
			select {
			case <-changed:
			case <-deadline:
				t.Fatalf("%s has no topology that is %s", n.cfg.Name, is)
			}
		}
	}
}

func isEncrypted(t *routing.Topology) bool { return t.IsEncrypted }

// A cluster gets certificates, and another authority, while clients use it.
func TestOpenClusterGetsCertificatesUnderLoad(t *testing.T) {
	inBubble(t, testOpenClusterGetsCertificatesUnderLoad)
}

func testOpenClusterGetsCertificatesUnderLoad(t *testing.T) {
	nodes := startNodes(t, 3)
	stop := startLoad(nodes)
	_, admin := testToken(1, "admin", "admin")
	mustChangeAccess(t, nodes, 1, access.Change{NewToken: admin, Secure: true})
	awaitTopologyThat(t, nodes, "encrypted", isEncrypted)
	first := pki.HashKey(nodes[0].core.Topology().Authorities[0].Certificate)
	mustChangeAccess(t, nodes, 2, access.Change{ReplaceAuthority: true})
	awaitTopologyThat(t, nodes, "of the new authority alone", func(t *routing.Topology) bool {
		return len(t.Authorities) == 1 && pki.HashKey(t.Authorities[0].Certificate) != first
	})
	stop(t)
	for _, n := range nodes {
		if err := sendPlainText(t, n.cfg.Hello.PeerListen); err == nil {
			t.Errorf("%s answers without TLS", n.cfg.Name)
		}
	}
}

// sendPlainText returns an error if a node ends a connection without TLS.
func sendPlainText(t *testing.T, addr string) error {
	conn, err := hostOf(t).Dial(t.Context(), addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return err
	}
	if _, err := conn.Write([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00")); err != nil {
		return err
	}
	var answer [9]byte // HTTP/2 servers begin with a SETTINGS frame, type 4
	if _, err := conn.Read(answer[:]); err != nil || answer[3] != 4 {
		return fmt.Errorf("no HTTP/2: % x, %v", answer, err)
	}
	return nil
}

// Certificates are renewed long before they expire, and no request notices.
func TestCertificatesAreRenewedUnderLoad(t *testing.T) {
	inBubble(t, testCertificatesAreRenewedUnderLoad)
}

func testCertificatesAreRenewedUnderLoad(t *testing.T) {
	const lifetime = 3 * time.Second
	nodes := startConfigured(t, 3, func(c *Config) { c.Certificate.Lifetime = lifetime })
	_, admin := testToken(1, "admin", "admin")
	mustChangeAccess(t, nodes, 1, access.Change{NewToken: admin, Secure: true})
	awaitTopologyThat(t, nodes, "encrypted", isEncrypted)
	stop := startLoad(nodes)
	renewals, last := make([]int, len(nodes)), make([]time.Time, len(nodes))
	for i, n := range nodes {
		last[i] = n.Certificates().ExpiresAt()
	}
	within(t, 4*lifetime, "two renewals at each node", func() bool {
		for i, n := range nodes {
			next := n.Certificates().ExpiresAt()
			if time.Until(next) <= 0 {
				t.Fatalf("the certificate of %s has expired", n.cfg.Name)
			}
			if next != last[i] {
				renewals[i], last[i] = renewals[i]+1, next
			}
		}
		return slices.Min(renewals) >= 2
	})
	stop(t)
}

// A node that was off for longer than its certificate is valid signs itself a new one.
func TestExpiredCertificateIsReplacedAtTheStart(t *testing.T) {
	inBubble(t, testExpiredCertificateIsReplacedAtTheStart)
}

func testExpiredCertificateIsReplacedAtTheStart(t *testing.T) {
	l, store := listen(t), keptStore{memstore.New()}
	open := func(lifetime time.Duration) *Node {
		c := testConfig(t, "n1", l, store)
		c.Cluster.InitialMembers, c.RequireTLS, c.Certificate.Lifetime = []routing.Member{{Name: "n1", PeerAddr: l.Addr().String()}}, true, lifetime
		_, c.Cluster.FirstToken = testToken(1, "admin", "admin")
		n, err := Open(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	n := open(10 * time.Millisecond)
	within(t, 10*time.Second, "a certificate", func() bool { _, err := n.ServedCertificate(); return err == nil })
	expired := n.Certificates().ExpiresAt()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	within(t, 10*time.Second, "the end of the certificate", func() bool { return time.Now().After(expired) })
	l = listen(t)
	n = open(time.Hour)
	defer n.Close()
	within(t, 10*time.Second, "a new certificate", func() bool { return time.Until(n.Certificates().ExpiresAt()) > time.Minute })
}

// A node with the operator's certificates ignores one that the cluster's authority has issued
// before, such as that of a restored backup.
func TestOwnCertificatesReplaceIssuedOnes(t *testing.T) {
	inBubble(t, testOwnCertificatesReplaceIssuedOnes)
}

func testOwnCertificatesReplaceIssuedOnes(t *testing.T) {
	store := memstore.New()
	private, _, err := createNodeKey()
	if err != nil {
		t.Fatal(err)
	}
	if err := storeNodeCertificate(store, &shardpb.NodeCertificate{Key: private, Chain: [][]byte{{1}}, Encrypted: true}); err != nil {
		t.Fatal(err)
	}
	authority := testca.New(t)
	files := testca.WriteFiles(t, t.TempDir(), authority.Issue(testca.Request{DNSNames: []string{"n1"}}), authority)
	own, err := transport.LoadCertificates(transport.CertificateConfig{NodeName: "n1", CertificateFile: files.Certificate, KeyFile: files.Key, AuthorityFile: files.Authorities})
	if err != nil {
		t.Fatal(err)
	}
	expiry := own.ExpiresAt()
	c := testConfig(t, "n1", listen(t), store)
	c.Certificate.OnChange = func(*transport.Certificates, []byte) { t.Error("an issued certificate is used") }
	if _, err := openCertificateKeeper(&c, own); err != nil || !own.ExpiresAt().Equal(expiry) {
		t.Errorf("%v, the certificate expires at %v", err, own.ExpiresAt())
	}
	c.Listener.Close()
}
