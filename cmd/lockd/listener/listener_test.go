package listener

import (
	"bytes"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/testing/proc"
)

// limited is a server with a connection limit. Its responses to /wait are delayed until
// the test releases them.
type limited struct {
	t        *testing.T
	listener *Listener
	logs     bytes.Buffer
	waiting  chan struct{}
	release  chan struct{}
	idled    atomic.Int64 // how often the listener was notified of an idle connection
}

func startLimited(t *testing.T, most int, secure func(net.Listener) net.Listener) *limited {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &limited{t: t, waiting: make(chan struct{}), release: make(chan struct{})}
	s.listener = &Listener{Listener: l, maxConns: most, refusals: zerolog.New(&s.logs).Sample(&zerolog.BurstSampler{Burst: 1, Period: time.Minute})}
	track := func(conn net.Conn, state http.ConnState) {
		s.listener.trackConnState(conn, state)
		if state == http.StateIdle {
			s.idled.Add(1)
		}
	}
	server := &http.Server{ErrorLog: log.New(io.Discard, "", 0), ConnState: track, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/wait" {
			s.waiting <- struct{}{}
			<-s.release
		}
		io.WriteString(w, "done")
	})}
	go server.Serve(secure(s.listener))
	t.Cleanup(func() { server.Close() })
	return s
}

func plain(l net.Listener) net.Listener { return l }

// ask sends a request on a new connection.
func (s *limited) ask(path string) net.Conn {
	s.t.Helper()
	conn, err := net.Dial("tcp", s.listener.Addr().String())
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { conn.Close() })
	io.WriteString(conn, "GET "+path+" HTTP/1.1\r\nHost: x\r\n\r\n") // a failed write makes the read fail too
	return conn
}

// waitForIdle waits until count responses are complete. A client can read its response before the connection is idle.
func (s *limited) waitForIdle(count int) {
	s.t.Helper()
	proc.Eventually(s.t, proc.Patience, "idle connections", func() bool { return s.idled.Load() >= int64(count) })
}

func answered(conn net.Conn) bool {
	text := make([]byte, 4096)
	n, _ := conn.Read(text)
	return strings.Contains(string(text[:n]), " 200 ")
}

func TestIdleConnectionsAreClosedForNewOnes(t *testing.T) {
	s := startLimited(t, 4, plain)
	waits := s.ask("/wait")
	<-s.waiting
	for i := range 20 { // the test leaves these connections open
		if !answered(s.ask("/")) {
			t.Fatal("refused while others are idle")
		}
		s.waitForIdle(i + 1)
	}
	s.listener.mu.Lock()
	open := s.listener.openConns
	s.listener.mu.Unlock()
	if open > 4 {
		t.Errorf("%d connections are open", open)
	}
	close(s.release)
	if !answered(waits) {
		t.Error("a request that waited was cut off")
	}
}

func TestEvictionsOfClientsAreLoggedOnce(t *testing.T) {
	const maxConns = 4
	serveClients := func(l *Listener) error { return l.Serve(&http.Server{}, NewTLS(new(TLSFiles), nil, true)) }
	servePeers := func(l *Listener) error { return http.Serve(l, nil) }
	for name, c := range map[string]struct {
		serve           func(*Listener) error
		conns, warnings int
	}{
		"clients within the limit": {serveClients, maxConns, 0},
		"clients beyond the limit": {serveClients, 3 * maxConns, 1},
		"the port for peers":       {servePeers, 3 * maxConns, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var logs bytes.Buffer
			l, err := Listen("127.0.0.1:0", maxConns, zerolog.New(&logs))
			if err != nil {
				t.Fatal(err)
			}
			served := make(chan error, 1)
			go func() { served <- c.serve(l) }()
			s := &limited{t: t, listener: l}
			for range c.conns {
				if _, err := s.ask("/").Read(make([]byte, 1)); err != nil {
					t.Error(err)
				}
			}
			l.Close()
			if err := <-served; !errors.Is(err, net.ErrClosed) {
				t.Error(err)
			}
			if got := strings.Count(logs.String(), "LOCKD_SHUFFLE_ADDRS"); got != c.warnings {
				t.Errorf("%d warnings, want %d: %s", got, c.warnings, &logs)
			}
		})
	}
}

// The connections of other nodes must stay open, however many strangers connect.
func TestKeptConnectionsAreNotClosedForNewOnes(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer inner.Close()
	l := &Listener{Listener: inner, maxConns: 2, refusals: zerolog.Nop()}
	accept := func() (client, server net.Conn) {
		t.Helper()
		client, err := net.Dial("tcp", inner.Addr().String())
		if err == nil {
			server, err = l.Accept()
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close() })
		return client, server
	}
	node, kept := accept()
	l.KeepConnection(kept.RemoteAddr())
	for range 5 {
		accept()
	}
	if _, err := kept.Write([]byte("x")); err != nil {
		t.Errorf("the node's connection was closed: %v", err)
	}
	if _, err := io.ReadFull(node, make([]byte, 1)); err != nil {
		t.Errorf("the node cannot read: %v", err)
	}
}

func TestConnectionsBeyondTheLimitAreRefused(t *testing.T) {
	s := startLimited(t, 2, plain)
	first, second := s.ask("/wait"), s.ask("/wait")
	<-s.waiting
	<-s.waiting
	for range 3 {
		if answered(s.ask("/")) {
			t.Error("more connections than the limit")
		}
	}
	close(s.release)
	if !answered(first) || !answered(second) {
		t.Error("a request that waited was cut off")
	}
	s.waitForIdle(2)
	if !answered(s.ask("/")) {
		t.Error("refused while others are idle")
	}
	if logs := s.logs.String(); strings.Count(logs, "connections are refused") != 1 || !strings.Contains(logs, "LimitNOFILE") {
		t.Errorf("logs: %s", logs)
	}
}

func TestIdleConnectionsDoNotCountAsUsed(t *testing.T) {
	l := &Listener{maxConns: 4}
	var conns []net.Conn
	for range l.maxConns {
		conn, _ := net.Pipe()
		conns = append(conns, l.admitConn(conn))
	}
	want := func(usage float64) {
		t.Helper()
		if got := l.Usage(); got != usage {
			t.Errorf("the usage is %v, want %v", got, usage)
		}
	}
	want(0)
	for _, conn := range conns {
		l.trackConnState(conn, http.StateActive)
	}
	want(1)
	l.trackConnState(conns[0], http.StateIdle)
	if err := conns[1].Close(); err != nil {
		t.Fatal(err)
	}
	want(0.5)
}
