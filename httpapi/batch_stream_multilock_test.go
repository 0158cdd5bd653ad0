package httpapi

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/internal/batchstream"
	"lockd/lease/leasepb"
)

const (
	twoLocks       = `"locks":[{"namespace":"jobs","lock":"x"},{"namespace":"jobs","lock":"y"}]`
	tryTwoLocks    = `{` + twoLocks + `}`
	waitOnTwoLocks = `{"wait":"10m",` + twoLocks + `}`
)

var releaseTwoLocks = `{"lease":"` + fakeLeaseSecret + `",` + twoLocks + `}`

func (n *node) openMultilockStream(headers ...string) *testStream {
	n.t.Helper()
	s := n.upgrade(multiRelease, releaseTwoLocks, headers...)
	s.receive().wantStatus(http.StatusOK)
	return s
}

func (s *testStream) sendMultilock(path, key, body string) {
	s.t.Helper()
	s.write(batchstream.AppendMultilockRequest(nil, path, key, []byte(body)))
}

func (s *testStream) askMultilock(path, key, body string) *answered {
	s.t.Helper()
	s.sendMultilock(path, key, body)
	return s.receive()
}

// queueingService keeps each acquire with a wait until its context is cancelled, or until it can receive from grants.
type queueingService struct {
	fakeService
	arrivals, grants, cancellations chan struct{}
}

func newQueueingService() *queueingService {
	svc := &queueingService{
		arrivals: make(chan struct{}, 1), grants: make(chan struct{}), cancellations: make(chan struct{}, 1),
	}
	svc.do = func(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
		if cmd.GetAcquire().GetWaitMs() == 0 {
			return fakeResult(cmd), nil
		}
		svc.arrivals <- struct{}{}
		select {
		case <-svc.grants:
			return fakeResult(cmd), nil
		case <-ctx.Done():
			svc.cancellations <- struct{}{}
			return nil, ctx.Err()
		}
	}
	return svc
}

// After trouble with a stream, the client retries its frame as a request.
func TestR8FrameHasTheKeyAndTheResponseOfARequest(t *testing.T) {
	svc := new(fakeService)
	n := start(t, hintingService{svc})
	s := n.openMultilockStream(idempotencyHeader, "of the upgrade")
	for path, body := range map[string]string{multiAcquire: tryTwoLocks, multiRelease: releaseTwoLocks} {
		want := n.ask("POST", path, body, idempotencyHeader, "k").wantStatus(http.StatusOK)
		wantKey := svc.last().Key
		got := s.askMultilock(path, "k", body)
		if got.text != want || wantKey == nil || !proto.Equal(svc.last().Key, wantKey) {
			t.Errorf("%s: got %s with the key %v, want %s with %v", path, got.text, svc.last().Key, want, wantKey)
		}
		if leader := got.header.Get("Lockd-Leader"); leader != leaderInFrame {
			t.Errorf("%s: a frame has the leader %q", path, leader)
		}
	}
}

func TestMultilockFramesAreJudgedAndCountedByTheirRoutes(t *testing.T) {
	token, known := tokenFor(1, "ci", "lock:jobs")
	svc, observed := &fakeService{policy: policyOf(known)}, new(lockedBuffer)
	n := start(t, svc, func(cfg *Config) {
		cfg.RouteObserver = func(_, route string) Observer {
			return func(status int, _ time.Duration) {
				fmt.Fprint(observed, strings.TrimPrefix(route, "/v1/multilock/"), ":", status, " ")
			}
		}
	})
	s := n.openMultilockStream(bearer(token)...)
	s.askMultilock(multiAcquire, "k", tryTwoLocks)
	s.askMultilock(multiAcquire, "k", strings.Replace(tryTwoLocks, "jobs", "other", 1))
	s.askMultilock(multiAcquire, "k\t", tryTwoLocks)
	s.askMultilock(multiAcquire, "k", tryTwoLocks+strings.Repeat(" ", maxLongBodyBytes))
	s.askMultilock(multiRelease, "k", releaseTwoLocks)
	svc.setPolicy(policyOf())
	s.askMultilock(multiAcquire, "k", tryTwoLocks)
	const want = "release:200 acquire:200 acquire:403 acquire:400 acquire:413 release:200 acquire:401 "
	if got := observed.String(); got != want || len(svc.sent()) != 3 {
		t.Errorf("got %s after %d commands, want %s", got, len(svc.sent()), want)
	}
}

// A proxy that judges requests by their paths has seen only the upgrade.
func TestStreamCarriesOnlyItsOwnKindOfFrames(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	n.openStream().askMultilock(multiAcquire, "k", tryTwoLocks).wantStatus(http.StatusBadRequest)
	for _, frame := range [][]byte{
		batchstream.AppendRequest(nil, []byte(lanedAcquire)),
		batchstream.AppendMultilockRequest(nil, "/v1/leases", "k", []byte(`{"namespace":"jobs"}`)),
		batchstream.AppendMultilockRequest(nil, multiAcquire, "", []byte(tryTwoLocks)),
	} {
		s := n.openMultilockStream()
		s.write(frame)
		s.wantClosed()
		if svc.last().GetRelease() == nil {
			t.Errorf("%q has led to %v", frame, svc.last())
		}
	}
	n.ask("POST", multiAcquire, tryTwoLocks, upgradeHeaders...).wantStatus(http.StatusOK)
}

func TestWaitOnAStreamCountsAgainstTheQuotaAndEndsWithItsAccess(t *testing.T) {
	token, known := tokenFor(1, "ci", "lock:jobs")
	svc := newQueueingService()
	svc.policy = policyOf(known)
	n := start(t, svc, func(cfg *Config) { cfg.Quotas.Waits = 1 })
	first, second := n.openMultilockStream(bearer(token)...), n.openMultilockStream(bearer(token)...)
	first.sendMultilock(multiAcquire, "first", waitOnTwoLocks)
	<-svc.arrivals
	second.askMultilock(multiAcquire, "second", waitOnTwoLocks).wantStatus(http.StatusTooManyRequests)
	svc.setPolicy(policyOf())
	first.receive().wantStatus(http.StatusUnauthorized)
}

func TestShutdownEndsAWaitOnAStream(t *testing.T) {
	svc := newQueueingService()
	n := start(t, svc)
	s := n.openMultilockStream()
	s.sendMultilock(multiAcquire, "k", waitOnTwoLocks)
	<-svc.arrivals
	var closing sync.WaitGroup
	closing.Go(n.server.CloseStreams)
	if a := s.receive(); a.status == http.StatusOK || len(svc.cancellations) == 0 {
		t.Errorf("got %d: %s", a.status, a.text)
	}
	s.wantClosed()
	closing.Wait()
}

// oneConnection is a listener with a single connection.
type oneConnection chan net.Conn

func (c oneConnection) Accept() (net.Conn, error) {
	if conn, ok := <-c; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (c oneConnection) Close() error {
	close(c)
	return nil
}

func (oneConnection) Addr() net.Addr { return &net.UnixAddr{} }

// withPipedStream runs a test in virtual time, with a stream of multi-locks.
func withPipedStream(t *testing.T, test func(*testing.T, *Server, *queueingService, *testStream)) {
	synctest.Test(t, func(t *testing.T) {
		svc, listener := newQueueingService(), make(oneConnection, 1)
		server := New(Config{}, svc)
		near, far := net.Pipe()
		listener <- far
		httpServer := NewHTTPServer(server)
		go func() {
			if err := httpServer.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
				t.Error(err)
			}
		}()
		defer httpServer.Close()
		defer server.CloseStreams()
		defer near.Close()

		s := &testStream{t, near, bufio.NewReader(near)}
		const request = "POST %s HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: %s\r\n" +
			"Content-Length: %d\r\n\r\n%s"
		s.write(fmt.Appendf(nil, request, multiRelease, batchstream.Protocol, len(releaseTwoLocks), releaseTwoLocks))
		if res, err := http.ReadResponse(s.reader, nil); err != nil || res.StatusCode != http.StatusSwitchingProtocols {
			t.Fatalf("got %v, %v", res, err)
		}
		s.receive().wantStatus(http.StatusOK)
		test(t, server, svc, s)
	})
}

func TestStreamOutlastsItsWaits(t *testing.T) {
	withPipedStream(t, func(t *testing.T, _ *Server, svc *queueingService, s *testStream) {
		for _, wait := range []time.Duration{0, departureWatchDelay, 2 * frameTimeout, 2 * minKeyedWait} {
			s.sendMultilock(multiAcquire, "k", waitOnTwoLocks)
			<-svc.arrivals
			time.Sleep(wait)
			select {
			case svc.grants <- struct{}{}:
			case <-svc.cancellations:
				t.Fatalf("a wait of %v was cancelled", wait)
			}
			s.receive().wantStatus(http.StatusOK)
		}
		time.Sleep(frameTimeout)
		s.wantClosed()
	})
}

func TestR13WaitOnAStreamEndsWhenItsClientLeaves(t *testing.T) {
	for name, before := range map[string]func(*Server){
		"immediately":       func(*Server) {},
		"after a long wait": func(*Server) { time.Sleep(2 * frameTimeout) },
		"after the node was cut off": func(server *Server) {
			time.Sleep(minKeyedWait)
			server.batchStreams.endAll()
			time.Sleep(minKeyedWait)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withPipedStream(t, func(t *testing.T, server *Server, svc *queueingService, s *testStream) {
				s.sendMultilock(multiAcquire, "k", waitOnTwoLocks)
				<-svc.arrivals
				before(server)
				synctest.Wait()
				if len(svc.cancellations) > 0 {
					t.Fatal("the wait has ended before its client left")
				}
				s.conn.Close()
				time.Sleep(minKeyedWait)
				synctest.Wait()
				if len(svc.cancellations) == 0 {
					t.Error("the wait continues")
				}
			})
		})
	}
}

// The kernel reports failed probes as a timeout, which must not pass for a deadline.
func TestR47FailedProbesAreADeparture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, _ := net.Pipe()
		failure := &net.OpError{Op: "read", Err: os.NewSyscallError("read", syscall.ETIMEDOUT)}
		var hasLeft atomic.Bool
		stop := watchForDeparture(conn, bufio.NewReader(iotest.ErrReader(failure)), func() { hasLeft.Store(true) })
		time.Sleep(minKeyedWait)
		stop()
		if !hasLeft.Load() {
			t.Error("the client has not left")
		}
	})
}
