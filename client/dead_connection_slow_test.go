//go:build slow

package client

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// brittleListener can let its connections die without a word, as when the machine behind a load
// balancer loses its power. New connections work.
type brittleListener struct {
	net.Listener
	accepted atomic.Int64
	dead     atomic.Int64 // connections up to this number deliver nothing any more
	lost     atomic.Int64 // requests without TLS that were sent over dead connections
}

// Accept implements net.Listener.
func (l *brittleListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return &brittleConn{conn, l, l.accepted.Add(1)}, err
}

type brittleConn struct {
	net.Conn
	listener *brittleListener
	number   int64
}

// Read implements net.Conn.
func (c *brittleConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || c.number > c.listener.dead.Load() {
			return n, err
		}
		if bytes.HasPrefix(b[:n], []byte("POST ")) {
			c.listener.lost.Add(1)
		}
	}
}

// Locks are renewed although all connections that the client has are dead.
func TestDeadConnections(t *testing.T) {
	t.Run("http", func(t *testing.T) { testDeadConnections(t, false) })
	t.Run("https with HTTP/2", func(t *testing.T) { testDeadConnections(t, true) })
}

func testDeadConnections(t *testing.T, isTLS bool) {
	t.Parallel()
	// The TTL sets the pace of the keepalives. The server promises more, so that a busy machine loses no lock.
	const lockCount, ttl, promised = 20, 1500 * time.Millisecond, time.Minute
	var acquires sync.WaitGroup
	acquires.Add(lockCount)
	var arrived sync.Map // by path, because the client sends a slow acquire again
	listener := &brittleListener{}
	renewed := make(chan struct{}, 1)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		request := &fakeRequest{Request: r, body: string(body)}
		var answer any = struct{}{}
		switch {
		case request.isFor("acquire"):
			if _, isCopy := arrived.LoadOrStore(r.URL.Path, true); !isCopy {
				acquires.Done()
			}
			acquires.Wait() // so that the client has several connections
			answer = grantFor(promised)
		case request.isFor("keepalive"):
			answer = renewAll(request, promised)
			if listener.dead.Load() > 0 {
				select {
				case renewed <- struct{}{}:
				default:
				}
			}
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	listener.Listener, server.Listener = server.Listener, listener
	defer server.Close()
	caFile := ""
	if isTLS {
		server.EnableHTTP2 = true
		server.StartTLS()
		caFile = filepath.Join(t.TempDir(), "ca.pem")
		if err := os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
			t.Fatal(err)
		}
	} else {
		server.Start()
	}
	c := New(server.URL)
	defer c.Close()
	c.Credentials.CACertFile, c.TTL = caFile, ttl
	locks := make(chan *Lock, lockCount)
	for i := range lockCount {
		go func() {
			l, err := c.TryLock(t.Context(), Exclusive(fmt.Sprintf("jobs/%d", i)))
			if err != nil {
				t.Error(err)
			}
			locks <- l
		}()
	}
	var l *Lock
	for range lockCount {
		if l = <-locks; l == nil {
			t.FailNow()
		}
	}
	listener.dead.Store(listener.accepted.Load())
	select {
	case <-renewed:
	case <-l.Context().Done():
		t.Errorf("the lock was not renewed over a new connection: %v", l.Unlock())
	}
	if lost := listener.lost.Load(); lost > renewTimeouts/2 {
		t.Errorf("the client has tried %d dead connections, which takes too much of a TTL", lost)
	}
}
