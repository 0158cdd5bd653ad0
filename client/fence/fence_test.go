package fence_test

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"lockd/client/fence"
)

// lockInPath names the lock after the path of the request.
func lockInPath(r *http.Request) string { return r.URL.Path }

// send calls a handler with a token, and returns the status and the body of its answer.
func send(h http.Handler, lock string, token uint64) (status int, text string) {
	r := httptest.NewRequest(http.MethodPost, lock, nil)
	fence.SetToken(r, token)
	answer := httptest.NewRecorder()
	h.ServeHTTP(answer, r)
	return answer.Code, answer.Body.String()
}

func TestSmallerTokensAreRefused(t *testing.T) {
	h := fence.New(new(fence.Memory)).Protect(lockInPath, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for _, step := range []struct {
		lock   string
		token  uint64
		status int
	}{
		{"/a", 5, http.StatusOK},
		{"/a", 5, http.StatusOK},
		{"/a", 4, http.StatusPreconditionFailed},
		{"/b", 4, http.StatusOK},
		{"/a", 7, http.StatusOK},
		{"/a", 6, http.StatusPreconditionFailed},
		{"/a", 0, http.StatusBadRequest},
	} {
		status, text := send(h, step.lock, step.token)
		if status != step.status || status != http.StatusOK && !strings.Contains(text, "fencing token") {
			t.Errorf("%+v: status %d, %s", step, status, text)
		}
	}
}

func TestInvalidTokensAreRefused(t *testing.T) {
	h := fence.New(new(fence.Memory)).Protect(lockInPath, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("the handler was called")
	}))
	for _, token := range []string{"", "x", "-1", "3,4", "18446744073709551616"} {
		r := httptest.NewRequest(http.MethodPost, "/a", nil)
		r.Header.Set(fence.Header, token)
		answer := httptest.NewRecorder()
		h.ServeHTTP(answer, r)
		if answer.Code != http.StatusBadRequest || !strings.Contains(answer.Body.String(), fence.Header) {
			t.Errorf("token %q: status %d, %s", token, answer.Code, answer.Body)
		}
	}
}

type failingStore struct{}

func (failingStore) Advance(context.Context, string, uint64) (bool, error) {
	return true, errors.New("no connection to the store")
}

func TestStoreFails(t *testing.T) {
	h := fence.New(failingStore{}).Protect(lockInPath, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("the handler was called")
	}))
	if status, text := send(h, "/a", 1); status != http.StatusServiceUnavailable || !strings.Contains(text, "no connection") {
		t.Errorf("status %d, %s", status, text)
	}
}

// The machine of a holder stands still while it sends a body. The next holder does not
// wait for it, and its handler starts when the other one has returned.
func TestNextHolderEndsTheHandlerOfAClientThatHangs(t *testing.T) {
	for protocol, isHTTP2 := range map[string]bool{"HTTP/1.1": false, "HTTP/2.0": true} {
		t.Run(protocol, func(t *testing.T) { testClientThatHangs(t, protocol, isHTTP2) })
	}
}

func testClientThatHangs(t *testing.T, protocol string, isHTTP2 bool) {
	started := make(chan struct{})
	var returned error // of the first handler; the Fence orders the accesses
	h := fence.New(new(fence.Memory)).Protect(lockInPath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if token, _ := fence.Token(r); token == 6 {
			if returned == nil {
				t.Error("the handler with token 5 still runs")
			}
			return
		}
		close(started)
		_, err := io.Copy(io.Discard, r.Body)
		returned = cmp.Or(context.Cause(r.Context()), err)
	}))
	server := httptest.NewUnstartedServer(h)
	server.EnableHTTP2 = isHTTP2
	server.StartTLS()
	defer server.Close()
	post := func(token uint64, body io.Reader) (*http.Response, error) {
		r, err := http.NewRequest(http.MethodPost, server.URL+"/a", body)
		if err != nil {
			return nil, err
		}
		fence.SetToken(r, token)
		answer, err := server.Client().Do(r)
		if err != nil {
			return nil, err
		}
		return answer, answer.Body.Close()
	}
	body, unfinished := io.Pipe()
	defer unfinished.Close()
	go post(5, body) // its answer does not matter
	<-started
	answer, err := post(6, nil)
	if err != nil {
		t.Fatal(err)
	}
	if answer.StatusCode != http.StatusOK || answer.Proto != protocol {
		t.Error(answer.Proto, answer.Status)
	}
	if !strings.Contains(returned.Error(), "greater fencing token") {
		t.Error(returned)
	}
}

// slowStore lets requests overtake each other before and after the comparison.
type slowStore struct{ fence.Memory }

func (s *slowStore) Advance(ctx context.Context, lock string, token uint64) (bool, error) {
	pause()
	defer pause()
	return s.Memory.Advance(ctx, lock, token)
}

var draws atomic.Uint64

// draw returns the next number below n of a fixed sequence. It has no mutex, which would order the goroutines.
func draw(n int) int { return rand.New(rand.NewPCG(1, draws.Add(1))).IntN(n) }

func pause() {
	for range draw(100) {
		runtime.Gosched()
	}
}

// While a handler runs, no other one starts with a smaller token for the same lock, and
// none still runs.
func TestHandlersRunInTheOrderOfTheirTokens(t *testing.T) {
	var mu sync.Mutex
	greatest := make(map[string]uint64) // that has started, by lock
	check := func(lock string, token uint64) {
		mu.Lock()
		defer mu.Unlock()
		if greatest[lock] > token {
			t.Errorf("a handler with token %d runs after one with token %d", token, greatest[lock])
		}
		greatest[lock] = token
	}
	h := fence.New(new(slowStore)).Protect(lockInPath, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		token, _ := fence.Token(r)
		check(r.URL.Path, token)
		pause()
		check(r.URL.Path, token)
	}))
	var clients sync.WaitGroup
	for i := range 2000 {
		clients.Go(func() {
			pause()
			token := uint64(i/20 + draw(5) + 1)
			if status, text := send(h, []string{"/a", "/b"}[i%2], token); status != http.StatusOK && status != http.StatusPreconditionFailed {
				t.Errorf("status %d, %s", status, text)
			}
		})
	}
	clients.Wait()
	if len(greatest) != 2 {
		t.Errorf("handlers ran for %d locks", len(greatest))
	}
}
