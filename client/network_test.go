package client

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"log"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// fakeNetwork connects the default HTTP clients to nodes that speak TLS, on the clock of a synctest bubble. The nodes
// grant and renew every lock.
type fakeNetwork struct {
	roundTrip time.Duration
	// delay returns how long a node takes for a request. Nil stands for no time.
	delay func(r *fakeRequest) time.Duration
	// intercept, if set, gets each request first, with the number of its connection. It reports whether it has responded.
	intercept func(w http.ResponseWriter, r *fakeRequest, connection int64) bool

	closesHandshakes atomic.Bool
	stallsHandshakes atomic.Bool
	dead             atomic.Int64 // connections up to this number deliver nothing any more
	dials            atomic.Int64
	open             atomic.Int64 // connections that the client has not closed
	keepalives       atomic.Int64 // that have arrived

	accepted chan net.Conn
	closed   chan struct{}
}

type connectionKey struct{}

// inNetwork runs a test with a client of the named nodes, which have the given IP addresses.
func inNetwork(t *testing.T, ips []string, test func(t *testing.T, c *Client, n *fakeNetwork)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNetwork{accepted: make(chan net.Conn), closed: make(chan struct{})}
		var addrs []string
		for _, ip := range ips {
			addrs = append(addrs, "https://"+ip)
		}
		c, start := New(addrs...), time.Now()
		certificate := newNodeCertificate(t, ips)
		c.Credentials = Credentials{
			CACertFile: writeTestFile(t, "ca.pem", pemText("CERTIFICATE", certificate.Certificate[0])),
		}
		c.clock = func() time.Duration { return time.Since(start) }
		c.transports.dial = n.dial
		var connections atomic.Int64
		server := &http.Server{
			Handler:  http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.serve(w, r, c.ttl()) }),
			ErrorLog: log.New(io.Discard, "", 0),
			ConnContext: func(ctx context.Context, _ net.Conn) context.Context {
				return context.WithValue(ctx, connectionKey{}, connections.Add(1))
			},
		}
		go server.Serve(tls.NewListener(n, &tls.Config{
			Certificates: []tls.Certificate{certificate}, CurvePreferences: []tls.CurveID{tls.X25519},
		}))
		defer func() {
			_ = c.Close() // locks that the test has left
			_ = server.Close()
			time.Sleep(2 * time.Hour) // until nodes that hang have ended
		}()
		test(t, c, n)
	})
}

func newNodeCertificate(t *testing.T, ips []string) tls.Certificate {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour)}
	for _, ip := range ips {
		template.IPAddresses = append(template.IPAddresses, net.ParseIP(ip))
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
}

func (n *fakeNetwork) serve(w http.ResponseWriter, r *http.Request, ttl time.Duration) {
	body, err := io.ReadAll(r.Body)
	if err != nil || r.URL.Path == batchPath {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	request := &fakeRequest{Request: r, node: r.Host, body: string(body)}
	if n.intercept != nil && n.intercept(w, request, r.Context().Value(connectionKey{}).(int64)) {
		return
	}
	var response any = grantFor(ttl)
	if request.isFor("keepalive") {
		n.keepalives.Add(1)
		response = renewAll(request, ttl)
	}
	if n.delay != nil {
		time.Sleep(n.delay(request))
	}
	_ = json.NewEncoder(w).Encode(response) // the client may have left
}

func (n *fakeNetwork) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	number := n.dials.Add(1)
	if sleep(ctx, n.roundTrip); ctx.Err() != nil {
		return nil, &net.OpError{Op: "dial", Err: ctx.Err()}
	}
	client, near := net.Pipe()
	far, node := net.Pipe()
	isStalled := n.stallsHandshakes.Load()
	isDead := func() bool { return isStalled || number <= n.dead.Load() }
	n.open.Add(1)
	go func() {
		n.carry(near, far, isDead)
		n.open.Add(-1)
	}()
	go n.carry(far, near, isDead)
	if n.closesHandshakes.Load() {
		return client, node.Close()
	}
	select {
	case n.accepted <- node:
		return client, nil
	case <-n.closed:
		return client, node.Close()
	}
}

// carry delivers data, and then the end of the stream, half a round trip later. It returns when from is closed.
func (n *fakeNetwork) carry(from, to net.Conn, isDead func() bool) {
	type packet struct {
		data      []byte
		arrivesAt time.Time
	}
	packets := make(chan packet, 100)
	defer close(packets)
	go func() {
		defer to.Close()
		for p := range packets {
			time.Sleep(time.Until(p.arrivesAt))
			if len(p.data) > 0 && !isDead() {
				_, _ = to.Write(p.data) // the receiver may have left
			}
		}
	}()
	buffer := make([]byte, 4096)
	for {
		size, err := from.Read(buffer)
		packets <- packet{slices.Clone(buffer[:size]), time.Now().Add(n.roundTrip / 2)}
		if err != nil {
			return
		}
	}
}

// Accept implements net.Listener.
func (n *fakeNetwork) Accept() (net.Conn, error) {
	select {
	case conn := <-n.accepted:
		return conn, nil
	case <-n.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (n *fakeNetwork) Close() error {
	close(n.closed)
	return nil
}

// Addr implements net.Listener.
func (n *fakeNetwork) Addr() net.Addr { return &net.TCPAddr{} }

// delayOnce returns a fakeNetwork.delay for the first request that matches.
func delayOnce(delay time.Duration, matches func(*fakeRequest) bool) func(*fakeRequest) time.Duration {
	var once sync.Once
	return func(r *fakeRequest) (d time.Duration) {
		if matches(r) {
			once.Do(func() { d = delay })
		}
		return d
	}
}
