package client

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

// fakeRequest is a request as a node gets it.
type fakeRequest struct {
	*http.Request
	sentAt time.Duration // since the test began
	node   string
	key    string
	body   string
}

// isFor tells whether the request has the last part of a path, such as "acquire".
func (r *fakeRequest) isFor(action string) bool { return strings.HasSuffix(r.URL.Path, "/"+action) }

func (r *fakeRequest) isWithdrawal() bool { return r.URL.Query().Get("cancel") == "true" }

// noContent is the answer to a withdrawal.
type noContent struct{}

// fakeCluster answers requests by a function, on the clock of a synctest bubble. The
// function may sleep. It returns the answer to encode as JSON: an *api.Problem is a
// refusal, and an error is a broken connection.
type fakeCluster struct {
	answer func(r *fakeRequest) any
	// takesBatches passes batches to answer. Otherwise a proxy refuses them, and they are not recorded.
	takesBatches bool
	leader       string // is named in each answer
	// clusterOf returns the cluster that the responses of a node name. Nil names none.
	clusterOf func(node string) string
	// ignoresContext delivers answers also after the client has stopped to wait.
	ignoresContext bool

	start    time.Time
	mu       sync.Mutex
	requests []*fakeRequest
}

// inBubble runs a test with a client of a fakeCluster, on a clock that runs only while
// all goroutines wait.
func inBubble(t *testing.T, test func(t *testing.T, c *Client, f *fakeCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{start: time.Now()}
		c := New("a", "b")
		c.HTTPClient = &http.Client{Transport: f}
		c.clock = f.elapsed
		c.renewer = newLeaseRenewer(c)
		test(t, c, f)
		_ = c.Close()             // locks that the test has left
		time.Sleep(2 * time.Hour) // until nodes that hang have ended
	})
}

func (f *fakeCluster) elapsed() time.Duration { return time.Since(f.start) }

// RoundTrip implements http.RoundTripper.
func (f *fakeCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	if r.URL.Path == batchPath && !f.takesBatches {
		return &http.Response{StatusCode: http.StatusNotFound, Body: http.NoBody}, nil
	}
	request := &fakeRequest{Request: r, sentAt: f.elapsed(), node: r.URL.Host, key: r.Header.Get("Idempotency-Key"), body: string(body)}
	f.mu.Lock()
	f.requests = append(f.requests, request)
	f.mu.Unlock()
	answered := make(chan any, 1)
	go func() { answered <- f.answer(request) }()
	done := r.Context().Done()
	if f.ignoresContext {
		done = nil
	}
	var answer any
	select {
	case answer = <-answered:
	case <-done:
		return nil, r.Context().Err()
	}
	status := http.StatusOK
	switch answer := answer.(type) {
	case error:
		return nil, answer
	case *api.Problem:
		status = answer.Status
	case noContent:
		return &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody}, nil
	}
	raw, err := json.Marshal(answer)
	if err != nil {
		return nil, err
	}
	header := http.Header{}
	if f.leader != "" && f.leader != request.node {
		header.Set("Lockd-Leader", f.leader)
	}
	if f.clusterOf != nil && f.clusterOf(request.node) != "" {
		header.Set(clusterHeader, f.clusterOf(request.node))
	}
	return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(strings.NewReader(string(raw)))}, nil
}

// all returns the requests in the order in which they were sent. Tests use it in place of the field, because the client
// also sends in the background.
func (f *fakeCluster) all() []*fakeRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.requests)
}

// sent returns the requests for an action, in the order in which they were sent.
func (f *fakeCluster) sent(action string) []*fakeRequest {
	return slices.DeleteFunc(f.all(), func(r *fakeRequest) bool { return !r.isFor(action) })
}

func (f *fakeCluster) forgetRequests() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.requests = nil
}

var errConnection = errors.New("connection refused")

// hang is a node that never answers: the client has stopped to wait by then.
func hang() any {
	time.Sleep(time.Hour)
	return errConnection
}

func grantFor(ttl time.Duration) *api.Grant {
	return &api.Grant{Lease: "secret", Token: 7, Validity: api.Validity{ExpiresInMillis: ttl.Milliseconds()}}
}

func problem(status int, code api.ProblemCode) *api.Problem {
	return &api.Problem{Status: status, Code: code, Detail: string(code)}
}

var refusedHeld = &api.Problem{Status: http.StatusConflict, Code: api.LockHeld, Holders: []api.Holder{{Owner: "alice"}}}

// renewAll answers a keepalive.
func renewAll(r *fakeRequest, ttl time.Duration) any {
	var request api.KeepaliveRequest
	if err := json.Unmarshal([]byte(r.body), &request); err != nil {
		return err
	}
	answer := &api.KeepaliveResults{}
	for range request.Leases {
		answer.Results = append(answer.Results, api.KeepaliveResult{Validity: api.Validity{ExpiresInMillis: ttl.Milliseconds()}})
	}
	return answer
}
