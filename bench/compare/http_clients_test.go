package main

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

// fixedServer returns a server of either kind that always sends the same response, and the count of its connections.
func fixedServer(t *testing.T, status int, response string) (measuredServer, *atomic.Int32) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		io.WriteString(w, response)
	}))
	connections := new(atomic.Int32)
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			connections.Add(1)
		}
	}
	server.Start()
	t.Cleanup(server.Close)
	nodes := map[string]*etcdNode{server.URL: {httpURL: server.URL}}
	return measuredServer{addrs: []string{server.URL}, etcdNodes: nodes}, connections
}

func TestOnlyCurlConnectsForEachRequest(t *testing.T) {
	for name, want := range map[string]int32{curlWorkload: 2 * requestsOfCurl, "grant-keepalive": 1} {
		s, connections := fixedServer(t, http.StatusOK, "{}")
		w := lockWorkloads[name]
		work := newPairRunner(w, []string{"a"}).pairFunc(0, newRESTClient(s, w, 0).lock)
		for range 2 {
			if err := work(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got := connections.Load(); got != want {
			t.Errorf("%s: %d connections, want %d", name, got, want)
		}
	}
}

func TestOnlyRestFollowsTheLeader(t *testing.T) {
	for name, want := range map[string]int32{"rest": 1, "restany": 0} {
		s, connectionsOfLeader := fixedServer(t, http.StatusOK, "{}")
		leader := strings.TrimPrefix(s.addrs[0], "http://")
		follower := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Idempotency-Key") == "" {
				t.Errorf("%s: %s has no key", name, r.URL)
			}
			w.Header().Set("Lockd-Leader", leader)
		}))
		t.Cleanup(follower.Close)
		s.addrs = append(s.addrs, follower.URL)
		c := newRESTClient(s, lockWorkloads[name], 1)
		if err := lockAndRelease(t.Context(), c.lock, []string{"a/b"}, 0); err != nil {
			t.Fatal(err)
		}
		if got := connectionsOfLeader.Load(); got != want {
			t.Errorf("%s: %d connections to the leader, want %d", name, got, want)
		}
	}
}

func TestFailuresOfTheGatewayAreErrors(t *testing.T) {
	const success = `{"succeeded":true,"TTL":"600","deleted":"1"}`
	for name, tt := range map[string]struct {
		status   int
		response string
		isOK     bool
	}{
		"success":       {http.StatusOK, success, true},
		"refusal":       {http.StatusUnauthorized, success, false},
		"taken key":     {http.StatusOK, `{"TTL":"600","deleted":"1"}`, false},
		"expired lease": {http.StatusOK, `{"succeeded":true,"deleted":"1"}`, false},
		"lost key":      {http.StatusOK, `{"succeeded":true,"TTL":"600"}`, false},
	} {
		s, _ := fixedServer(t, tt.status, tt.response)
		c := newGatewayClient(s, lockWorkloads[curlWorkload])
		if err := lockRenewAndRelease(t.Context(), c.lock, []string{"a/b"}); (err == nil) != tt.isOK {
			t.Errorf("%s: %v", name, err)
		}
	}
}
