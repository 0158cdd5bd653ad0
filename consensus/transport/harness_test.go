package transport

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/testing/testca"
)

// fakeHandler is a Handler with replaceable methods. By default it accepts peers and
// ignores data.
type fakeHandler struct {
	checkPeer       func(Hello) error
	peerName        func(node uint64) string
	heard           func(of uint64) (commit, boot uint64)
	synced          atomic.Uint64
	committed       func(by Hello, commit uint64)
	answered        func(by Hello, ago time.Duration)
	receiveMessages func(from uint64, msgs []GroupMessage)
	receiveRequest  func(from Hello, payload []byte, reply func([]byte)) func(bool)
	receiveSnapshot func(from uint64, h SnapshotHeader, r io.Reader) error
	peerUp          func(Hello)
	peerDown        func(Hello)
	unreachable     func(to uint64)
	refused         func(by uint64, reason string)
}

func (f *fakeHandler) AcceptPeer(h Hello) error {
	if f.checkPeer == nil {
		return nil
	}
	return f.checkPeer(h)
}

func (f *fakeHandler) PeerName(node uint64) string {
	if f.peerName == nil {
		return ""
	}
	return f.peerName(node)
}

func (f *fakeHandler) LastHeardCommit(of uint64) (commit, boot uint64) {
	if f.heard == nil {
		return 0, 0
	}
	return f.heard(of)
}

func (f *fakeHandler) LastSyncedCommit() uint64 { return f.synced.Load() }

func (f *fakeHandler) PeerSynced(by Hello, commit uint64) {
	if f.committed != nil {
		f.committed(by, commit)
	}
}

func (f *fakeHandler) PingAnswered(by Hello, ago time.Duration) {
	if f.answered != nil {
		f.answered(by, ago)
	}
}

func (f *fakeHandler) ReceiveMessages(from uint64, msgs []GroupMessage) {
	if f.receiveMessages != nil {
		f.receiveMessages(from, msgs)
	}
}

// ReceiveRequest returns the payload as the answer by default.
func (f *fakeHandler) ReceiveRequest(from Hello, payload []byte, reply func([]byte)) func(bool) {
	if f.receiveRequest == nil {
		reply(payload)
		return nil
	}
	return f.receiveRequest(from, payload, reply)
}

func (f *fakeHandler) ReceiveSnapshot(from uint64, h SnapshotHeader, r io.Reader) error {
	if f.receiveSnapshot == nil {
		_, err := io.Copy(io.Discard, r)
		return err
	}
	return f.receiveSnapshot(from, h, r)
}

func (f *fakeHandler) PeerConnected(h Hello) {
	if f.peerUp != nil {
		f.peerUp(h)
	}
}

func (f *fakeHandler) PeerDisconnected(h Hello) {
	if f.peerDown != nil {
		f.peerDown(h)
	}
}

func (f *fakeHandler) PeerUnreachable(to uint64) {
	if f.unreachable != nil {
		f.unreachable(to)
	}
}

func (f *fakeHandler) RefusedByPeer(by uint64, reason string) {
	if f.refused != nil {
		f.refused(by, reason)
	}
}

// onEachNetwork runs a test with TCP connections, with the certificates of the operator's and of
// the cluster's own authority, and with in-memory connections.
func onEachNetwork(t *testing.T, test func(t *testing.T, n network)) {
	t.Run("loopback", func(t *testing.T) { test(t, loopback{}) })
	t.Run("certificates", func(t *testing.T) { test(t, encrypted{authority: testca.New(t)}) })
	t.Run("issued certificates", func(t *testing.T) { test(t, newIssuing(t)) })
	t.Run("pipes", func(t *testing.T) { test(t, newPipes()) })
}

// onEachVirtualNetwork runs a test in virtual time, with in-memory connections and each kind of certificates.
func onEachVirtualNetwork(t *testing.T, test func(t *testing.T, n network)) {
	run := func(name string, issuer func(*testing.T) network) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, securedPipes{newPipes(), issuer(t)}) })
		})
	}
	run("plain text", func(*testing.T) network { return loopback{} })
	run("certificates", func(t *testing.T) network { return encrypted{authority: testca.New(t)} })
	run("issued certificates", func(t *testing.T) network { return newIssuing(t) })
}

// securedPipes is an in-memory network with the certificates of another network.
type securedPipes struct {
	*pipes
	issuer network
}

func (n securedPipes) certificates(t testing.TB, name string) *Certificates {
	return n.issuer.certificates(t, name)
}

// network creates the listeners and connections of a test.
type network interface {
	listen(t testing.TB, node uint64) net.Listener
	dial(ctx context.Context, addr string) (net.Conn, error)
	// certificates returns those of a node, or nil if the network does not use any.
	certificates(t testing.TB, name string) *Certificates
}

// loopback is a network of real TCP connections. The kernel chooses the ports.
type loopback struct{}

func (loopback) listen(t testing.TB, _ uint64) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (loopback) dial(ctx context.Context, addr string) (net.Conn, error) {
	return dialTCP(ctx, addr)
}

func (loopback) certificates(testing.TB, string) *Certificates { return nil }

// encrypted is a loopback network on which all nodes have certificates.
type encrypted struct {
	loopback
	authority *testca.Authority
}

func (n encrypted) certificates(t testing.TB, name string) *Certificates {
	t.Helper()
	return loadCertificates(t, name, n.authority.Issue(testca.Request{DNSNames: []string{name}}), n.authority)
}

// loadCertificates returns the certificates of a node that trusts some authorities.
func loadCertificates(t testing.TB, name string, own tls.Certificate, trusted ...*testca.Authority) *Certificates {
	t.Helper()
	f := testca.WriteFiles(t, t.TempDir(), own, trusted...)
	c, err := LoadCertificates(CertificateConfig{NodeName: name, CertificateFile: f.Certificate, KeyFile: f.Key, AuthorityFile: f.Authorities, Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// pipes is an in-memory network. A test can break or silence its connections.
type pipes struct {
	mu          sync.Mutex
	listeners   map[string]*pipeListener
	connections []net.Conn
	silent      bool // connections drop all data, but stay open
}

func newPipes() *pipes { return &pipes{listeners: make(map[string]*pipeListener)} }

func (p *pipes) listen(_ testing.TB, node uint64) net.Listener {
	l := &pipeListener{
		addr:  pipeAddr("node-" + string(rune('0'+node))),
		conns: make(chan net.Conn),
		done:  make(chan struct{}),
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listeners[l.addr.String()] = l
	return l
}

func (p *pipes) dial(ctx context.Context, addr string) (net.Conn, error) {
	p.mu.Lock()
	l := p.listeners[addr]
	p.mu.Unlock()
	if l == nil {
		return nil, &net.AddrError{Err: "no listener", Addr: addr}
	}
	near, far := net.Pipe()
	near, far = &cable{Conn: near, net: p}, &cable{Conn: far, net: p}
	select {
	case l.conns <- far:
	case <-l.done:
		return nil, &net.AddrError{Err: "no listener", Addr: addr}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.connections = append(p.connections, near, far)
	return near, nil
}

func (*pipes) certificates(testing.TB, string) *Certificates { return nil }

// cut breaks all current connections.
func (p *pipes) cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.connections {
		c.Close()
	}
	p.connections = nil
}

// silence makes all connections drop written data without an error, or ends that.
func (p *pipes) silence(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.silent = on
}

type cable struct {
	net.Conn
	net *pipes
}

func (c *cable) Write(b []byte) (int, error) {
	c.net.mu.Lock()
	silent := c.net.silent
	c.net.mu.Unlock()
	if silent {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

type pipeListener struct {
	addr  pipeAddr
	conns chan net.Conn
	once  sync.Once
	done  chan struct{}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return l.addr }

type pipeAddr string

func (pipeAddr) Network() string  { return "pipe" }
func (a pipeAddr) String() string { return string(a) }

// startNodes starts nodes 1, 2, … with links to each other, and waits until all links are
// up.
func startNodes(t testing.TB, n network, handlers ...Handler) []*Transport {
	t.Helper()
	nodes := make([]*Transport, len(handlers))
	for i, cfg := range configs(t, n, len(handlers)) {
		nodes[i] = startNode(t, cfg, handlers[i])
	}
	for _, node := range nodes {
		waitLinks(t, node)
	}
	return nodes
}

// configs returns configurations for nodes 1 to count, which know each other. Their boot
// ids are their node ids.
func configs(t testing.TB, n network, count int) []Config {
	t.Helper()
	cfgs := make([]Config, count)
	peers := make(map[uint64]string)
	for i := range cfgs {
		node := uint64(i + 1)
		name := "n" + string(rune('0'+node))
		l := n.listen(t, node)
		cfgs[i] = Config{
			LocalHello:    Hello{ClusterID: "c", Name: name, Node: node, Boot: node},
			Listener:      l,
			PeerAddresses: peers,
			Dialer:        n.dial,
			Certificates:  n.certificates(t, name),
			Logger:        zerolog.Nop(),
		}
		peers[node] = l.Addr().String()
	}
	return cfgs
}

// startNode starts a node, and closes it at the end of the test.
func startNode(t testing.TB, cfg Config, h Handler) *Transport {
	t.Helper()
	node := New(cfg, h)
	node.Start()
	t.Cleanup(node.Close)
	return node
}
