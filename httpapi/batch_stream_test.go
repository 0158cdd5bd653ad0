package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/cmd/lockd/listener"
	"lockd/consensus/links"
	"lockd/internal/batchstream"
	"lockd/lease"
	"lockd/lease/leasepb"
)

var (
	upgradeHeaders = []string{"Connection", "Upgrade", "Upgrade", batchstream.Protocol}
	lanedAcquire   = batchBody(testLane, acquireOp)
)

// testStream is the client's end of a stream.
type testStream struct {
	t      *testing.T
	conn   io.ReadWriteCloser
	reader *bufio.Reader
}

func (n *node) openStream(headers ...string) *testStream {
	n.t.Helper()
	s := n.upgrade(batchPath, lanedAcquire, headers...)
	s.receive().wantCodes("ok")
	return s
}

// upgrade opens a stream, and leaves its first response unread.
func (n *node) upgrade(path, body string, headers ...string) *testStream {
	n.t.Helper()
	res := n.open(n.t.Context(), "POST", path, body, slices.Concat(upgradeHeaders, headers)...)
	n.t.Cleanup(func() { res.Body.Close() })
	conn, ok := res.Body.(io.ReadWriteCloser)
	if !ok {
		n.t.Fatalf("the upgrade has got the status %d", res.StatusCode)
	}
	return &testStream{n.t, conn, bufio.NewReader(conn)}
}

func (s *testStream) write(frame []byte) {
	s.t.Helper()
	if _, err := s.conn.Write(frame); err != nil {
		s.t.Fatal(err)
	}
}

func (s *testStream) receive() *answered {
	s.t.Helper()
	var content bytes.Buffer
	if err := batchstream.Read(s.reader, &content, 1<<20); err != nil {
		s.t.Fatal(err)
	}
	status, header, body, err := batchstream.ParseResponse(content.Bytes())
	if err != nil {
		s.t.Fatal(err)
	}
	return &answered{s.t, status, header, string(body)}
}

func (s *testStream) ask(body string) *answered {
	s.t.Helper()
	s.write(batchstream.AppendRequest(nil, []byte(body)))
	return s.receive()
}

func (s *testStream) wantStatus(body string, status int) {
	s.t.Helper()
	if a := s.ask(body); a.status != status {
		s.t.Errorf("got %d, want %d: %s", a.status, status, a.text)
	}
}

func (s *testStream) wantClosed() {
	s.t.Helper()
	guard := time.AfterFunc(frameTimeout/2, func() { s.conn.Close() })
	defer guard.Stop()
	if _, err := s.reader.ReadByte(); !errors.Is(err, io.EOF) {
		s.t.Errorf("the node has not closed the stream: %v", err)
	}
}

// A proxy that hides the leader's address cannot remove it from a frame.
func TestFramesDoNotNameTheLeader(t *testing.T) {
	s := start(t, hintingService{new(fakeService)}).openStream()
	if got := s.ask(lanedAcquire).header.Get("Lockd-Leader"); got != leaderInFrame {
		t.Errorf("a frame has the leader %q", got)
	}
}

func TestFramesAreJudgedAndCountedLikeRequests(t *testing.T) {
	token, known := tokenFor(1, "ci", "lock:jobs")
	svc := &fakeService{policy: policyOf(known)}
	var observed atomic.Int32
	n := start(t, svc, func(cfg *Config) {
		cfg.RouteObserver = func(_, route string) Observer {
			return func(int, time.Duration) {
				if route == batchPath {
					observed.Add(1)
				}
			}
		}
	})
	s := n.openStream(bearer(token)...)
	s.ask(batchBody(testLane, acquireOp, acquireOpIn("other"), releaseOp)).wantCodes("ok forbidden ok")
	s.wantStatus(`{"lane":`, http.StatusBadRequest)
	s.wantStatus(batchBody("", acquireOp), http.StatusBadRequest)
	svc.setPolicy(policyOf())
	s.wantStatus(lanedAcquire, http.StatusUnauthorized)
	if observed.Load() != 5 || len(svc.sent()) != 2 {
		t.Errorf("%d batches were counted, and %d carried out", observed.Load(), len(svc.sent()))
	}
}

func TestFrameBeyondTheLimitIsRefusedUnread(t *testing.T) {
	s := start(t, new(fakeService)).openStream()
	s.ask(lanedAcquire + strings.Repeat(" ", maxBatchBodyBytes-len(lanedAcquire))).wantCodes("ok")
	s.write(batchstream.AppendRequest(nil, make([]byte, maxBatchBodyBytes+1))[:4])
	if a := s.receive(); a.status != http.StatusRequestEntityTooLarge {
		t.Errorf("got %d: %s", a.status, a.text)
	}
	s.wantClosed()
}

func TestOnlyAServedBatchOpensAStream(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	n.ask("POST", batchPath, batchBody("", acquireOp), upgradeHeaders...).wantProblem(400, "invalid_request")
	fromPage := slices.Concat(upgradeHeaders, []string{"Origin", "https://evil.example"})
	n.ask("POST", batchPath, lanedAcquire, fromPage...).wantProblem(403, "forbidden")
	if a := n.ask("GET", batchPath, "", upgradeHeaders...); a.status != http.StatusMethodNotAllowed || len(svc.sent()) > 0 {
		t.Errorf("got %d after the commands %v", a.status, svc.sent())
	}

	n.ask("POST", batchPath, lanedAcquire, "Connection", "Upgrade", "Upgrade", "lockd-batches/2").wantCodes("ok")
	n.call("POST", batchPath, lanedAcquire, upgradeHeaders...).wantCodes("ok") // a recorder has no connection
	n.server.Drain()
	n.ask("POST", batchPath, lanedAcquire, upgradeHeaders...).wantCodes("ok")
}

func TestShutdownWaitsForTheResponseToAFrame(t *testing.T) {
	var isSlow atomic.Bool
	hasArrived, mayRespond := make(chan struct{}), make(chan struct{})
	n := start(t, &fakeService{batch: func(b *leasepb.Batch) ([]lease.BatchResult, error) {
		if isSlow.Load() {
			close(hasArrived)
			<-mayRespond
		}
		return fakeBatchResults(b), nil
	}})
	idle, busy := n.openStream(), n.openStream()
	isSlow.Store(true)
	busy.write(batchstream.AppendRequest(nil, []byte(lanedAcquire)))
	<-hasArrived
	var closing sync.WaitGroup
	closing.Go(func() {
		n.server.CloseStreams()
		if isSlow.Load() {
			t.Error("CloseStreams has returned during a frame")
		}
	})
	idle.wantClosed()
	isSlow.Store(false)
	close(mayRespond)
	busy.receive().wantCodes("ok")
	busy.wantClosed()
	closing.Wait()
}

func TestR39NodeThatIsCutOffClosesItsStreams(t *testing.T) {
	var isCutOff atomic.Bool
	monitor := new(links.Monitor)
	n := start(t, &fakeService{batch: func(b *leasepb.Batch) ([]lease.BatchResult, error) {
		if isCutOff.Load() {
			return nil, &api.UnavailableError{}
		}
		return fakeBatchResults(b), nil
	}}, func(cfg *Config) { cfg.Links = monitor })
	idle, busy := n.openStream(), n.openStream()
	isCutOff.Store(true)
	for range 100 {
		monitor.Observe(links.Observation{
			Self: 1, NeededPeers: []uint64{2, 3}, Groups: []links.Group{{ID: 1, Voters: []uint64{1, 2, 3}}},
		})
	}
	busy.wantStatus(lanedAcquire, http.StatusServiceUnavailable)
	busy.wantClosed()
	idle.wantClosed()
}

// The listener evicts connections by these states, and forgets their certificates.
func TestStreamReportsItsStatesToTheListener(t *testing.T) {
	n := prepare(t, new(fakeService))
	states := make(chan http.ConnState, 100)
	n.http.Config.ConnState = func(_ net.Conn, state http.ConnState) { states <- state }
	n.http.Start()
	s := n.openStream()
	s.ask(lanedAcquire).wantCodes("ok")
	s.conn.Close()
	var got []string
	for state := http.StateNew; state != http.StateClosed; got = append(got, state.String()) {
		state = <-states
	}
	if want := "new active hijacked active idle active idle closed"; strings.Join(got, " ") != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestFullListenerEvictsAnIdleStream(t *testing.T) {
	const maxConns = 2
	l, err := listener.Listen("127.0.0.1:0", maxConns, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	n := prepare(t, new(fakeService))
	n.http.Start()
	n.http.URL = "http://" + l.Addr().String()
	server, served := NewHTTPServer(n.server), make(chan error, 1)
	becameIdle := make(chan struct{})
	reportIdle := sync.OnceFunc(func() { close(becameIdle) })
	baseContext := server.BaseContext
	server.BaseContext = func(accepting net.Listener) context.Context { // runs after l.Serve has replaced ConnState
		track := server.ConnState
		server.ConnState = func(conn net.Conn, state http.ConnState) {
			track(conn, state)
			if state == http.StateIdle {
				reportIdle()
			}
		}
		return baseContext(accepting)
	}
	go func() { served <- l.Serve(server, listener.NewTLS(new(listener.TLSFiles), nil, true)) }()
	t.Cleanup(func() {
		if err := errors.Join(server.Close(), <-served); !errors.Is(err, http.ErrServerClosed) {
			t.Error(err)
		}
	})

	oldest := n.openStream()
	select { // a client can have its response before the node marks the stream as idle
	case <-becameIdle:
	case <-time.After(frameTimeout / 2):
		t.Fatal("the stream has not become idle")
	}
	for range maxConns {
		n.openStream().ask(lanedAcquire).wantCodes("ok")
	}
	oldest.wantClosed()
}
