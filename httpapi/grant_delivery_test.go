package httpapi

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// waitingService lets an acquire wait until its context ends, and then returns the result
// of answer.
func waitingService(answer func(*leasepb.Command) (*leasepb.Result, error)) (svc *fakeService, waiting chan struct{}) {
	waiting = make(chan struct{}, 1)
	return &fakeService{do: func(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
		if cmd.GetAcquire() == nil {
			return fakeResult(cmd), ctx.Err()
		}
		waiting <- struct{}{}
		<-ctx.Done()
		return answer(cmd)
	}}, waiting
}

func granted(cmd *leasepb.Command) (*leasepb.Result, error) { return fakeResult(cmd), nil }

func cancelled(*leasepb.Command) (*leasepb.Result, error) { return nil, context.Canceled }

// disconnect sends an acquire and closes the connection while the acquire waits. It
// returns all commands that the service received. undeliverable tells whether the server
// must notice that the response did not arrive.
func disconnect(t *testing.T, svc *fakeService, waiting chan struct{}, undeliverable bool, path, body string, headers ...string) []*leasepb.Command {
	t.Helper()
	var o observations
	n := start(t, svc, func(c *Config) { c.RouteObserver = o.observer })
	var request strings.Builder
	request.WriteString("POST " + path + " HTTP/1.1\r\nHost: localhost\r\n")
	r := localRequest("POST", path, body)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	r.Header.Write(&request)
	conn := n.raw(request.String() + "Content-Length: " + itoa(len(body)) + "\r\n\r\n" + body)
	<-waiting
	conn.Close()
	n.http.Close() // returns when the handler has ended
	if logs := n.logs.String(); logs != "" {
		t.Errorf("a disconnected client is logged: %s", logs)
	}
	if len(o.seen) != 1 || strings.HasSuffix(o.seen[0], " 499") != undeliverable {
		t.Errorf("observed %v", o.seen)
	}
	return svc.sent()
}

func TestAWaitEndsWhenItsClientDisconnects(t *testing.T) {
	svc, waiting := waitingService(cancelled)
	if sent := disconnect(t, svc, waiting, true, acquirePath, `{"wait":"10m"}`); len(sent) != 1 {
		t.Errorf("commands %v", sent)
	}
}

func TestGrantThatCannotBeDeliveredIsReleased(t *testing.T) {
	t.Parallel()
	lock := `"locks":[{"namespace":"jobs","lock":"a"}]`
	for name, test := range map[string]struct {
		path, body string
		headers    []string
		released   bool
	}{
		"one-shot":            {acquirePath, `{"wait":"1m"}`, nil, true},
		"with a key":          {acquirePath, `{"wait":"1m"}`, []string{"Idempotency-Key", "k"}, false},
		"with a lease":        {acquirePath, `{"lease":"` + fakeLeaseSecret + `","wait":"1m"}`, nil, true},
		"lease and key":       {acquirePath, `{"lease":"` + fakeLeaseSecret + `","wait":"1m"}`, []string{"Idempotency-Key", "k"}, false},
		"multi-lock":          {multiAcquire, `{` + lock + `,"wait":"1m"}`, nil, true},
		"multi-lock with key": {multiAcquire, `{` + lock + `,"wait":"1m"}`, []string{"Idempotency-Key", "k"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // with a key, the handler takes minKeyedWait
			svc, waiting := waitingService(granted)
			sent := disconnect(t, svc, waiting, test.released, test.path, test.body, test.headers...)
			if !test.released {
				if len(sent) != 1 {
					t.Errorf("commands %v", sent)
				}
				return
			}
			if strings.Contains(test.body, fakeLeaseSecret) {
				if len(sent) != 2 || lease.ID(sent[1].GetCancel().GetLease()) != fakeID || sent[1].GetCancel().Lock.Lock != "nightly" ||
					sent[1].GetCancel().Attempt.GetId() != fakeAttempt {
					t.Errorf("commands %v, want a cancel of the grant to %v", sent, fakeID)
				}
				return
			}
			if len(sent) != 2 || lease.ID(sent[1].GetEndLease().GetLease()) != fakeID {
				t.Errorf("commands %v, want the end of %v", sent, fakeID)
			}
		})
	}
}

// brokenWriter accepts a response, but fails to send it.
type brokenWriter struct{ httptest.ResponseRecorder }

func (w *brokenWriter) FlushError() error { return errors.New("broken pipe") }

func TestAOneShotGrantThatCannotBeWrittenIsReleased(t *testing.T) {
	svc := new(fakeService)
	var logs lockedBuffer
	h := New(Config{Config: guard.Config{Logger: zerolog.New(&logs)}}, svc).Handler()
	h.ServeHTTP(&brokenWriter{*httptest.NewRecorder()}, localRequest("POST", acquirePath, ""))
	if sent := svc.sent(); len(sent) != 2 || lease.ID(sent[1].GetEndLease().GetLease()) != fakeID {
		t.Errorf("commands %v", sent)
	}
	svc.do = func(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
		if cmd.GetEndLease() != nil {
			return nil, lease.ErrRefused
		}
		return fakeResult(cmd), nil
	}
	h.ServeHTTP(&brokenWriter{*httptest.NewRecorder()}, localRequest("POST", acquirePath, ""))
	if !strings.Contains(logs.String(), fakeID.String()) || strings.Contains(logs.String(), fakeLeaseSecret) {
		t.Errorf("logs: %s", &logs)
	}
}

func TestUndeliveredOneShotGrantIsReleasedAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failures := []error{api.ErrOutcomeUnknown, &api.UnavailableError{}, context.DeadlineExceeded}
		svc := &fakeService{do: func(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
			if cmd.GetEndLease() == nil || len(failures) == 0 {
				return fakeResult(cmd), nil
			}
			err := failures[0]
			failures = failures[1:]
			return nil, err
		}}
		s := New(Config{}, svc)
		defer s.stopServing()
		s.Handler().ServeHTTP(&brokenWriter{*httptest.NewRecorder()}, localRequest("POST", acquirePath, ""))
		if sent := svc.sent(); len(sent) != 5 {
			t.Errorf("commands %v, want the acquire and four tries to end its lease", sent)
		}
	})
}

// halfClosed returns a context as net/http gives it to a request after the client has
// closed its side of the connection.
func halfClosed() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// nc and some HTTP/1.0 clients close their side right after sending a request, and still
// read the response.
func TestHalfClosedClientGetsItsAnswer(t *testing.T) {
	svc := &fakeService{
		do: func(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
			return fakeResult(cmd), ctx.Err()
		},
		lock: func(ctx context.Context, r api.LockRead) (*leasepb.LockView, time.Duration, error) {
			return &leasepb.LockView{Namespace: r.Namespace, Lock: r.Lock}, 0, ctx.Err()
		},
	}
	h := New(Config{}, svc).Handler()
	for _, test := range []struct {
		method, path, body string
		status             int
	}{
		{"POST", acquirePath, `{}`, http.StatusOK},
		{"POST", acquirePath, `{"lease":"` + fakeLeaseSecret + `"}`, http.StatusOK},
		{"POST", multiAcquire, `{"locks":[{"namespace":"jobs","lock":"a"}]}`, http.StatusOK},
		{"POST", "/v1/namespaces/jobs/locks/nightly/release", `{"lease":"` + fakeLeaseSecret + `"}`, http.StatusOK},
		{"POST", "/v1/leases", `{}`, http.StatusCreated},
		{"DELETE", "/v1/leases/" + fakeLeaseSecret, "", http.StatusOK},
		{"GET", "/v1/namespaces/jobs/locks/nightly", "", http.StatusOK},
		{"GET", "/v1/namespaces/jobs/locks/nightly?index=1&wait=10m", "", http.StatusOK},
		// A client that waits for a grant and closes its side has disconnected. With a
		// grant, the lock would stay held until the lease expires.
		{"POST", multiAcquire, `{"locks":[{"namespace":"jobs","lock":"a"}],"wait":"1s"}`, http.StatusGatewayTimeout},
		{"POST", acquirePath, `{"wait":"1s"}`, http.StatusGatewayTimeout},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, localRequest(test.method, test.path, test.body).WithContext(halfClosed()))
		if w.Code != test.status {
			t.Errorf("%s %s %s: %d %s", test.method, test.path, test.body, w.Code, w.Body)
		}
	}
}

// The grace period of a wait with an Idempotency-Key is the leader's: the node closes its call immediately,
// unless the client may only have closed its side after the request.
func TestAWaitEndsWithItsConnection(t *testing.T) {
	const key = "Idempotency-Key: k\r\n"
	for _, c := range []struct {
		header            string
		closeAfter, grace time.Duration
	}{{"", 0, 0}, {key, minKeyedWait, 0}, {key, 0, minKeyedWait}} {
		var waiting, ended chan struct{}
		service := func() Service {
			waiting, ended = make(chan struct{}), make(chan struct{})
			return &fakeService{do: func(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
				close(waiting)
				<-ctx.Done()
				close(ended)
				return nil, ctx.Err()
			}}
		}
		serveInBubble(t, service, func(dial func() net.Conn) {
			conn := dial()
			body := `{"wait":"10m"}`
			send(conn, "POST "+acquirePath+head+c.header+"Content-Length: "+itoa(len(body))+"\r\n\r\n"+body)
			<-waiting
			time.Sleep(c.closeAfter)
			begin := time.Now()
			conn.Close()
			<-ended
			if took := time.Since(begin); took != c.grace {
				t.Errorf("%+v: the wait ended %v after its connection", c, took)
			}
		})
	}
}

// A blocking read goes on for a client that has closed its side, but not for long.
func TestABlockingReadEndsWhenItsClientDisconnects(t *testing.T) {
	for _, body := range []string{"", "{}"} {
		var reading, ended chan struct{}
		service := func() Service {
			reading, ended = make(chan struct{}), make(chan struct{})
			return &fakeService{lock: func(ctx context.Context, r api.LockRead) (*leasepb.LockView, time.Duration, error) {
				if r.Wait == 0 {
					return new(leasepb.LockView), 0, ctx.Err()
				}
				close(reading)
				<-ctx.Done()
				close(ended)
				return nil, 0, ctx.Err()
			}}
		}
		serveInBubble(t, service, func(dial func() net.Conn) {
			conn := dial()
			send(conn, "GET /v1/namespaces/jobs/locks/nightly?index=1&wait=10m"+head+"Content-Length: "+itoa(len(body))+"\r\n\r\n"+body)
			<-reading
			begin := time.Now()
			conn.Close()
			<-ended
			if took := time.Since(begin); took != closedReaderGrace {
				t.Errorf("the request ended after %v", took)
			}
		})
	}
}

func TestDrainEndsWaits(t *testing.T) {
	svc, waiting := waitingService(func(*leasepb.Command) (*leasepb.Result, error) {
		return nil, &api.UnavailableError{Reason: "the queue entry was cancelled"}
	})
	n := start(t, svc)
	done := make(chan *answered)
	go func() { done <- n.ask("POST", acquirePath, `{"wait":"10m"}`) }()
	<-waiting
	n.server.Drain()
	(<-done).wantProblem(http.StatusServiceUnavailable, "unavailable")
}

// A node that stops answers blocking reads with the lock as it is.
func TestDrainEndsBlockingReads(t *testing.T) {
	reading := make(chan struct{}, 1)
	svc := &fakeService{lock: func(ctx context.Context, read api.LockRead) (*leasepb.LockView, time.Duration, error) {
		if read.Wait == 0 {
			return fakeLock(read.Namespace, read.Lock), 0, nil
		}
		reading <- struct{}{}
		<-ctx.Done()
		return nil, 0, ctx.Err()
	}}
	n := start(t, svc)
	done := make(chan *answered)
	go func() { done <- n.ask("GET", "/v1/namespaces/jobs/locks/nightly?index=1&wait=10m", "") }()
	<-reading
	n.server.Drain()
	if a := <-done; a.status != http.StatusOK || a.object()["lock"] != "nightly" {
		t.Errorf("%d: %s", a.status, a.text)
	}
}
