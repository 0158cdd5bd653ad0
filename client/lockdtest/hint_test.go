package lockdtest_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
)

// Two clusters with the same settings have different ids, and refuse each other's requests.
func TestRequestForAnotherCluster(t *testing.T) {
	t.Parallel()
	ours, theirs := lockdtest.Start(t).Client(), lockdtest.Start(t).Client()
	var cluster api.Cluster
	if err := ours.Do(t.Context(), client.Request{Path: "/v1/cluster"}, &cluster); err != nil {
		t.Fatal(err)
	}
	r := client.Request{
		Method: http.MethodPost, Path: "/v1/namespaces/jobs/locks/a/acquire",
		Header: http.Header{"Lockd-Cluster": {cluster.ID}},
	}
	if err := ours.Do(t.Context(), r, nil); err != nil {
		t.Error(err)
	}
	err := theirs.Do(t.Context(), r, nil)
	if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.Code != api.WrongCluster {
		t.Errorf("the other cluster responds with %v", err)
	}
	if _, err := theirs.TryLock(t.Context(), client.Exclusive("jobs/a")); err != nil {
		t.Errorf("the refused request has had an effect: %v", err)
	}
}

// A wait that begins at a hint continues at a configured address as well. It keeps its place.
func TestWaitAtAHintKeepsItsPlace(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node.Addr()})
	var keys atomic.Int64 // requests with an Idempotency-Key at the configured address
	entry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Idempotency-Key") != "" {
			keys.Add(1)
		}
		w.Header().Set("Lockd-Leader", node.Addr())
		proxy.ServeHTTP(w, r)
	}))
	defer entry.Close()
	until := func(condition func() bool) {
		t.Helper()
		for began := time.Now(); !condition(); time.Sleep(5 * time.Millisecond) {
			if time.Since(began) > time.Minute {
				t.Fatal("the condition has not come about")
			}
		}
	}
	other, c := node.Client(), client.New(entry.URL)
	defer c.Close()
	other.TTL = time.Minute
	holder, err := other.Lock(t.Context(), client.Exclusive("jobs/a"))
	if err != nil {
		t.Fatal(err)
	}
	until(func() bool { // the client uses the hint
		before := keys.Load()
		_, err := c.TryLock(t.Context(), client.Exclusive("jobs/a"))
		return errors.Is(err, client.ErrHeld) && keys.Load() == before
	})
	before, order, done := keys.Load(), make(chan *client.Client, 2), make(chan error, 2)
	for i, waiter := range []*client.Client{c, other} {
		go func() {
			l, err := waiter.Lock(t.Context(), client.Exclusive("jobs/a"))
			order <- waiter
			if err == nil {
				err = l.Unlock()
			}
			done <- err
		}()
		until(func() bool {
			var state client.State
			err := other.Do(t.Context(), client.Request{Path: "/v1/namespaces/jobs/locks/a"}, &state)
			return err == nil && state.QueueLength == i+1
		})
	}
	until(func() bool { return keys.Load() > before })
	if err := holder.Unlock(); err != nil {
		t.Error(err)
	}
	if <-order != c {
		t.Error("the client has lost its place")
	}
	if err := errors.Join(<-done, <-done); err != nil {
		t.Error(err)
	}
}
