//go:build conformance

package conformance

import (
	"net/http"
	"strings"
	"sync/atomic"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/adapter"
)

const (
	clusterHeader   = "Lockd-Cluster"
	clusterVariable = "LOCKD_CLUSTER_ID"
)

func (s *scene) idOf(c *cluster) string {
	var view api.Cluster
	c.do(s.t, client.Request{Method: http.MethodGet, Path: "/v1/cluster"}, &view)
	return view.ID
}

// replaceNodeOf puts a node of another cluster at the address that gets the next request for an action. The test fails
// if a request does not name the right cluster.
func (s *scene) replaceNodeOf(action string) {
	const none = -1
	var replaced atomic.Int64
	replaced.Store(none)
	id, toStranger := s.idOf(s.cluster), &proxy{nodes: s.stranger.urls, transport: s.proxy.transport}
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if got := r.header.Get(clusterHeader); got != id {
			s.t.Errorf("%s names the cluster %q, want %s", r.url.Path, got, id)
		}
		if r.is(action) {
			replaced.CompareAndSwap(none, int64(r.node))
		}
		if replaced.Load() != int64(r.node) {
			return forward(r)
		}
		r.node = 0
		return toStranger.forward(r)
	})
}

func (s *scene) requireWords(text string, words ...string) {
	s.t.Helper()
	for _, word := range words {
		if !strings.Contains(text, word) {
			s.t.Fatalf("the message lacks %s: %s", word, text)
		}
	}
}

// requireFailureWithID checks that even a wait without a limit fails, and that the error has the variable and words.
func (s *scene) requireFailureWithID(id string, words ...string) {
	s.t.Helper()
	c := s.startClient(longTTL, clusterVariable+"="+id)
	err := s.requireNoGrant(c.Begin(adapter.Acquire(adapter.Forever, s.lock)))
	if adapter.OutcomeOf(err) != adapter.Failed {
		s.t.Fatalf("the call ends with %v, want the outcome %s", err, adapter.Failed)
	}
	s.requireWords(err.Error(), append(words, clusterVariable)...)
}

// With a messy LOCKD_CLUSTER_ID, a client reads, acquires, renews and releases past another cluster's node.
func otherCluster(s *scene) {
	c := s.startClient(shortTTL, clusterVariable+"=\ufeff \""+strings.ToLower(s.idOf(s.cluster))+"\"\r\n")
	s.replaceNodeOf("lock")
	if _, err := c.State(s.ctx, s.lock); err != nil {
		s.t.Fatalf("read the lock: %v", err)
	}
	s.replaceNodeOf("acquire")
	call := s.acquire(c, 0, s.lock)
	s.replaceNodeOf("keepalive")
	s.requireKept(call, s.lock)
	s.replaceNodeOf("release")
	s.release(call, s.lock)
}

// Each address leads to another cluster once. The client still retries.
func otherClusterBehindBalancer(s *scene) {
	c := s.startClient(longTTL, clusterVariable+"="+s.idOf(s.cluster))
	var misrouted atomic.Int64
	toStranger := &proxy{nodes: s.stranger.urls, transport: s.proxy.transport}
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if misrouted.Add(1) > int64(len(s.proxy.addrs)) {
			return forward(r)
		}
		r.node = 0
		return toStranger.forward(r)
	})
	call := s.acquire(c, adapter.Forever, s.lock)
	misrouted.Store(0)
	s.release(call, s.lock)
}

// A client that reaches only other clusters fails, and names LOCKD_CLUSTER_ID and both ids.
func onlyOtherClusters(s *scene) {
	wanted := s.idOf(s.stranger)
	s.requireFailureWithID(wanted, wanted, s.idOf(s.cluster))
	if s.isHeldByClient(s.lock) {
		s.t.Fatalf("the client has taken the lock in the wrong cluster")
	}
}

// Behind a proxy that drops the header, a node grants the lock whatever its cluster. The client trusts no grant without
// the id of its cluster.
func unnamedCluster(s *scene) {
	s.proxy.inject(func(r request, forward handler) (response, error) {
		r.header.Del(clusterHeader)
		out, err := forward(r)
		out.header.Del(clusterHeader)
		return out, err
	})
	s.requireFailureWithID(s.idOf(s.stranger))
}

// A client with a malformed LOCKD_CLUSTER_ID fails without a request, and names the variable.
func malformedClusterID(s *scene) {
	s.requireFailureWithID("our cluster")
	if s.proxy.requests.Load() > 0 {
		s.t.Fatalf("the client has sent a request without a valid id")
	}
}

// Without LOCKD_CLUSTER_ID, a client that reaches two clusters warns once on standard error.
func twoClusters(s *scene) {
	theirs := s.idOf(s.stranger)
	var theirNode atomic.Int64
	s.injectInTurn("acquire", func(r request, _ handler) (response, error) {
		theirNode.Store(int64(r.node))
		header := http.Header{clusterHeader: {theirs}}
		return response{http.StatusServiceUnavailable, header, []byte(`{"code":"unavailable"}`)}, nil
	})
	s.release(s.acquire(s.startClient(longTTL, clusterVariable+`=""`), adapter.Forever, s.lock), s.lock)
	var warnings []string
	s.await("the client warns", func() bool {
		for line := range strings.Lines(s.transcript.String()) {
			if strings.Contains(line, clusterVariable) && strings.Contains(line, theirs) {
				warnings = append(warnings, line)
			}
		}
		return len(warnings) > 0
	})
	if len(warnings) > 1 {
		s.t.Fatalf("the client warns more than once: %q", warnings)
	}
	s.requireWords(warnings[0], s.idOf(s.cluster), strings.TrimPrefix(s.proxy.addrs[theirNode.Load()], "http://"))
}
