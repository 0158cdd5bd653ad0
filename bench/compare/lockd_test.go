package main

import (
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"

	"lockd/internal/testing/noop"
)

func TestOrdinaryClientsSendNoBatches(t *testing.T) {
	var mu sync.Mutex
	var routes []string
	node := noop.New()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		routes = append(routes, path.Base(r.URL.Path))
		mu.Unlock()
		node.ServeHTTP(w, r)
	}))
	defer server.Close()
	c := newWorkloadClient(measuredServer{addrs: []string{server.URL}}, lockWorkloads[ordinaryWorkload])
	defer c.Close()
	for range 2 {
		if err := lockAndRelease(t.Context(), c.lock, []string{"a/b"}, 0); err != nil {
			t.Fatal(err)
		}
	}
	mu.Lock()
	defer mu.Unlock()
	if want := strings.Fields("acquire release acquire release"); !slices.Equal(routes, want) {
		t.Errorf("got %v, want %v", routes, want)
	}
}
