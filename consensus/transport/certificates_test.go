package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/internal/testing/testca"
)

func TestNamesInCertificates(t *testing.T) {
	ca := testca.New(t)
	host := ca.Issue(testca.Request{DNSNames: []string{"n1.lockd.example.com", "localhost"}}).Leaf
	workload := ca.Issue(testca.Request{URIs: []string{"spiffe://prod/lockd/n1"}}).Leaf
	for _, tt := range []struct {
		cert     *x509.Certificate
		patterns []string
		want     []string
	}{
		{host, []string{"*"}, []string{"n1.lockd.example.com", "localhost"}},
		{host, []string{"*.lockd.example.com"}, []string{"n1"}},
		{host, []string{"*.other.example.com"}, nil},
		{workload, []string{"*"}, nil},
		{workload, []string{"*.lockd.example.com", "spiffe://prod/lockd/*"}, []string{"n1"}},
		{workload, []string{"spiffe://prod/*"}, nil}, // "lockd/n1" is no name of a node
		{workload, []string{"spiffe://prod/lockd/n1*"}, nil},
	} {
		c := &Certificates{cfg: CertificateConfig{NamePatterns: tt.patterns}}
		id := c.identityOf(tt.cert)
		if !slices.Equal(id.nodeNames, tt.want) {
			t.Errorf("%v: names %v, want %v", tt.patterns, id.nodeNames, tt.want)
		}
		if err := id.CheckNode("n1", 1); (err == nil) != slices.Contains(tt.want, "n1") {
			t.Errorf("%v: n1: %v", tt.patterns, err)
		}
	}
	if err := (PeerIdentity{}).CheckNode("n1", 1); err != nil {
		t.Errorf("without TLS: %v", err)
	}
}

// A node must not start with a certificate that other nodes refuse.
func TestUselessCertificates(t *testing.T) {
	ca, other := testca.New(t), testca.New(t)
	good := ca.Issue(testca.Request{DNSNames: []string{"n1"}})
	mixed := ca.Issue(testca.Request{DNSNames: []string{"n1"}})
	mixed.PrivateKey = good.PrivateKey
	for _, tt := range []struct {
		name string
		cert tls.Certificate
		want string // in the error; "" for none
	}{
		{"good", good, ""},
		{"of another node", ca.Issue(testca.Request{DNSNames: []string{"n2"}}), `no certificate of node "n1": it is that of node ["n2"]`},
		{"without a name", ca.Issue(testca.Request{}), "no DNS name or URI of a node"},
		{"of another authority", other.Issue(testca.Request{DNSNames: []string{"n1"}}), "unknown authority"},
		{"expired", ca.Issue(testca.Request{DNSNames: []string{"n1"}, Lifetime: -time.Minute}), "expired"},
		{"for servers only", ca.Issue(testca.Request{DNSNames: []string{"n1"}, Use: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}), "valid for servers and for clients"},
		{"with another key", mixed, "private key does not match"},
	} {
		f := testca.WriteFiles(t, t.TempDir(), tt.cert, ca)
		_, err := LoadCertificates(CertificateConfig{NodeName: "n1", CertificateFile: f.Certificate, KeyFile: f.Key, AuthorityFile: f.Authorities})
		if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}

// logBuffer is a log that a test can read while others write.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// New files must be used from the next periodic check on. Files that do not fit together
// must not replace those in use.
func TestChangedCertificateFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := testca.New(t)
		dir := t.TempDir()
		issue := func(lifetime time.Duration) tls.Certificate {
			return ca.Issue(testca.Request{DNSNames: []string{"n1"}, Lifetime: lifetime})
		}
		f := testca.WriteFiles(t, dir, issue(10*time.Minute), ca)
		log := &logBuffer{}
		c, err := LoadCertificates(CertificateConfig{NodeName: "n1", CertificateFile: f.Certificate, KeyFile: f.Key, AuthorityFile: f.Authorities, Logger: zerolog.New(log)})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go c.WatchFiles(ctx)
		first := c.ExpiresAt()

		oldKey, err := os.ReadFile(f.Key)
		if err != nil {
			t.Fatal(err)
		}
		testca.WriteFiles(t, dir, issue(20*time.Minute), ca)
		newKey, err := os.ReadFile(f.Key)
		if err != nil {
			t.Fatal(err)
		}
		writeKey := func(key []byte) {
			if err := os.WriteFile(f.Key, key, 0o600); err != nil {
				t.Fatal(err)
			}
			synctest.Sleep(31 * time.Second) // three looks at the files
		}
		writeKey(oldKey)
		if got := c.ExpiresAt(); !got.Equal(first) || strings.Count(log.String(), "cannot be used") != 1 {
			t.Errorf("with a key that does not fit: expires %v after the first; log %s", got.Sub(first), log)
		}
		writeKey(newKey)
		if got := c.ExpiresAt(); got.Sub(first) != 10*time.Minute || !strings.Contains(log.String(), "use a new certificate") {
			t.Errorf("with both new files: expires %v after the first; log %s", got.Sub(first), log)
		}

		later := ca.Issue(testca.Request{DNSNames: []string{"n1"}, Lifetime: 30 * time.Minute, ValidIn: time.Minute})
		testca.WriteFiles(t, dir, later, ca)
		synctest.Sleep(30 * time.Second)
		if got := c.ExpiresAt(); got.Equal(later.Leaf.NotAfter) || strings.Count(log.String(), "cannot be used") != 2 {
			t.Errorf("a certificate is used before it is valid; log %s", log)
		}
		synctest.Sleep(time.Minute)
		if got := c.ExpiresAt(); !got.Equal(later.Leaf.NotAfter) {
			t.Errorf("a certificate that has become valid is not used; log %s", log)
		}
	})
}

// forbidding returns a handler that fails the test when any data reaches it.
func forbidding(t *testing.T) *fakeHandler {
	return &fakeHandler{
		checkPeer:       func(h Hello) error { t.Errorf("the hello %+v was read", h); return nil },
		receiveMessages: func(_ uint64, msgs []GroupMessage) { t.Errorf("the messages %+v were read", msgs) },
		receiveRequest:  func(Hello, []byte, func([]byte)) func(bool) { t.Error("a request was read"); return nil },
		receiveSnapshot: func(uint64, SnapshotHeader, io.Reader) error { t.Error("a snapshot was read"); return nil },
		committed:       func(Hello, uint64) { t.Error("a commit was read") },
		peerUp:          func(Hello) { t.Error("the intruder is a peer") },
		refused:         func(uint64, string) { t.Error("a refusal was read") },
	}
}

// forgedCertificates returns certificates that LoadCertificates would refuse.
func forgedCertificates(t *testing.T, own tls.Certificate, trusted *testca.Authority) *Certificates {
	c := loadCertificates(t, "n1", trusted.Issue(testca.Request{DNSNames: []string{"n1"}}), trusted)
	forged := *c.current.Load()
	forged.own = own
	c.current.Store(&forged)
	return c
}

// An intruder at the peer address tries every method. Without a valid certificate of the
// node that it claims to be, nothing that it sends may reach the handler.
func TestIntruder(t *testing.T) {
	ca, foreign := testca.New(t), testca.New(t)
	n3 := testca.Request{DNSNames: []string{"n3"}}
	expired := n3
	expired.Lifetime = -time.Minute
	forServers := n3
	forServers.Use = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	for _, tt := range []struct {
		name         string
		certificates *Certificates
		claims       string
	}{
		{"no TLS", nil, "n2"},
		{"no certificate", forgedCertificates(t, tls.Certificate{}, ca), "n2"},
		{"a certificate of another authority", forgedCertificates(t, foreign.Issue(n3), ca), "n3"},
		{"an expired certificate", forgedCertificates(t, ca.Issue(expired), ca), "n3"},
		{"a certificate for servers", forgedCertificates(t, ca.Issue(forServers), ca), "n3"},
		{"a certificate of no node", forgedCertificates(t, ca.Issue(testca.Request{URIs: []string{"spiffe://prod/web"}}), ca), "n3"},
		{"the certificate of another member", forgedCertificates(t, ca.Issue(n3), ca), "n2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := configs(t, encrypted{authority: ca}, 1)[0]
			cfg.ServeJoinRequest = func(_ context.Context, from PeerIdentity, _ []byte) ([]byte, error) {
				if err := from.CheckNode(tt.claims, 0); err != nil {
					return nil, err
				}
				t.Error("a join request was read")
				return nil, nil
			}
			var reported atomic.Uint64
			cfg.OnRefusal = func(from string, reason error) {
				if reported.Add(1); !strings.HasPrefix(from, "127.0.0.1:") {
					t.Errorf("refused %s: %v", from, reason)
				}
			}
			victim := startNode(t, cfg, forbidding(t))
			intrude(t, cfg.Listener.Addr().String(), tt.claims, tt.certificates)
			if reported.Load() == 0 {
				t.Error("no refusal was reported")
			}
			if peers := victim.PeerStatuses(); len(peers) > 0 {
				t.Errorf("the node dials %+v", peers)
			}
		})
	}
}

// intrude calls all methods of the node at addr, under the name and the raft id of node 2
// or 3.
func intrude(t *testing.T, addr, name string, c *Certificates) {
	t.Helper()
	if _, err := SendJoinRequest(t.Context(), nil, c, addr, []byte(name)); err == nil {
		t.Error("the join request was answered")
	}
	for _, method := range []string{methodMessages, methodRequests, methodSnapshots} {
		cc, err := newClientConn(dialTCP, addr, clientCredentials(c, addressee{}))
		if err != nil {
			t.Fatal(err)
		}
		stream, err := cc.NewStream(t.Context(), &streamDesc, method)
		if err == nil {
			id := uint64(name[1] - '0')
			frames := [][]byte{appendHello(nil, Hello{ClusterID: "c", Name: name, Node: id, Boot: id}), recordsFrame()}
			if method == methodMessages {
				frames[1] = messagesFrame(t, []GroupMessage{{Message: raftpb.Message{Type: raftpb.MsgHeartbeat, From: id, To: 1, Term: 1 << 60}}}, 1<<60)
			}
			for _, frame := range frames {
				if err := stream.SendMsg(&outgoingFrame{frameBuffer: &frame}); err != nil && err != io.EOF {
					t.Error(err)
				}
			}
			err = stream.RecvMsg(&incomingFrame{})
		}
		if err == nil {
			t.Errorf("%s was answered", method)
		}
		cc.close()
	}
}

// A node must not talk to a process that answers in the place of another node.
func TestAnotherNodeAnswers(t *testing.T) {
	ca := testca.New(t)
	cfgs := configs(t, encrypted{authority: ca}, 2)
	cfgs[1].Certificates = forgedCertificates(t, ca.Issue(testca.Request{DNSNames: []string{"n3"}}), ca)
	startNode(t, cfgs[1], forbidding(t))
	asked := make(chan struct{}, 1000)
	first := forbidding(t)
	first.peerName = func(uint64) string { asked <- struct{}{}; return "n2" }
	startNode(t, cfgs[0], first)
	for range 3 {
		receive(t, "an attempt", asked)
	}
}

// Connections and streams on which nothing arrives must end soon, so that they cannot
// use up the files of the process.
func TestIdleConnectionsEnd(t *testing.T) {
	useRealLimits(t)
	onEachVirtualNetwork(t, func(t *testing.T, n network) {
		cfg := configs(t, n, 1)[0]
		startNode(t, cfg, &fakeHandler{})
		addr := cfg.Listener.Addr().String()
		silent, err := n.dial(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		if err := silent.SetReadDeadline(time.Now().Add(patience)); err != nil {
			t.Fatal(err)
		}
		methods := []string{methodMessages, methodRequests, methodSnapshots, methodJoin}
		ended := make(chan error, len(methods))
		for _, method := range methods {
			cc, err := newClientConn(n.dial, addr, clientCredentials(n.certificates(t, "n2"), addressee{}))
			if err != nil {
				t.Fatal(err)
			}
			defer cc.close()
			stream, err := cc.NewStream(t.Context(), &streamDesc, method)
			if err != nil {
				t.Fatal(err)
			}
			go func() { ended <- stream.RecvMsg(&incomingFrame{}) }()
		}
		for range methods {
			if err := receive(t, "the end of a silent stream", ended); err == nil {
				t.Error("a silent stream was answered")
			}
		}
		if _, err := io.Copy(io.Discard, silent); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("a silent connection stays open")
		}
	})
}
