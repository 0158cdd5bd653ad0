package webui

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/httpapi/internal/pagequery"
	"lockd/httpapi/internal/waitscan"
)

// fakeREST answers like the REST API of a cluster with one lock.
type fakeREST struct {
	t     *testing.T
	mu    sync.Mutex // the pages read histories concurrently
	lock  api.LockState
	lease api.LeaseState
	waits api.Waits
	// hasMoreWaits is set if the scan of the waits is cut.
	hasMoreWaits bool
	cluster      api.Cluster
	activity     api.Activity
	history      api.LockHistory // of lock
	historyError *api.Problem
	jobs         []api.Job
	jobsError    *api.Problem // the response after the last page of jobs
	refusal      *api.Problem // the answer to all requests, nil for none
	requests     []*http.Request
	forced       []api.ForceReleaseRequest
}

func (f *fakeREST) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.requests = append(f.requests, r)
	if f.refusal != nil {
		w.WriteHeader(f.refusal.Status)
		f.write(w, f.refusal)
		return
	}
	switch path := r.URL.EscapedPath(); {
	case path == "/v1/cluster":
		f.write(w, f.cluster)
	case path == "/v1/cluster/changes":
		f.write(w, api.ChangeList{Changes: []api.Change{
			{Kind: api.AddGroups, Add: 3, State: api.ChangeDone, Detail: "3 groups", FinishedAt: api.Time{Time: time.Now().Add(-3 * time.Minute)}},
			{Kind: api.RemoveNode, Node: "n4", State: api.ChangeRunning, Detail: "n2 catches up", Progress: api.Progress{Done: 3, Total: 8, Unit: api.ReplicaUnits}},
		}})
	case path == "/v1/cluster/activity":
		f.write(w, f.activity)
	case path == "/v1/waits":
		*pagequery.Of(r.Context()).Waits = waitscan.Result{Waits: f.waits, IsCut: f.hasMoreWaits}
	case path == "/v1/jobs":
		f.writeJobs(w, r.URL.Query())
	case path == "/v1/namespaces":
		f.write(w, map[string][]string{"namespaces": {f.lock.Namespace}})
	case path == "/v1/leases":
		f.write(w, api.LeasePage{})
	case strings.HasPrefix(path, "/v1/leases/"):
		f.write(w, f.lease)
	case strings.HasSuffix(path, "/locks"):
		f.write(w, map[string][]api.LockState{"locks": {f.lock}})
	case strings.HasSuffix(path, "/events"):
		f.writeEvents(w, r)
	case strings.HasSuffix(path, "/history") && f.historyError != nil:
		w.WriteHeader(f.historyError.Status)
		f.write(w, f.historyError)
	case path == f.lock.LockName.Path()+"/history":
		f.write(w, f.history)
	case strings.HasSuffix(path, "/history"):
		f.write(w, api.LockHistory{})
	case path == f.lock.LockName.Path():
		f.write(w, f.lock)
	case path == f.lock.LockName.Path()+"/clear-rank":
		var request api.ClearRankRequest
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			f.t.Error(err)
		}
		isCleared := request.Rank == 0 || request.Rank == f.lock.Rank
		if isCleared {
			f.lock.Rank = 0
		}
		f.write(w, api.ClearedRank{Cleared: isCleared})
	case path == f.lock.LockName.Path()+"/force-release":
		var request api.ForceReleaseRequest
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			f.t.Error(err)
		}
		f.forced = append(f.forced, request)
		f.write(w, struct{}{})
	default:
		f.t.Errorf("the page asks for %s", path)
		http.NotFound(w, r)
	}
}

func (f *fakeREST) write(w http.ResponseWriter, value any) {
	if err := json.NewEncoder(w).Encode(value); err != nil {
		f.t.Error(err)
	}
}

func (f *fakeREST) writeEvents(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("until") == "" {
		f.t.Error("the stream of events has no end")
	}
	w.Write([]byte(": watching\n\n"))
	for _, e := range []api.Event{{Index: 4, Type: "acquired", LockName: f.lock.LockName, Owner: "alice"}, {Index: 5, Type: "acquired", LockName: api.LockName{Lock: f.lock.Lock + "-2"}, Owner: "somebody else"}} {
		w.Write([]byte("event: acquired\ndata: "))
		f.write(w, e)
		w.Write([]byte("\n"))
	}
}

// newFakeREST returns a cluster in which alice holds the lock jobs/nightly, and bob waits for it.
func newFakeREST(t *testing.T) *fakeREST {
	name := api.LockName{Namespace: "jobs", Lock: "nightly"}
	return &fakeREST{
		t: t,
		lock: api.LockState{
			LockName: name, Held: true, Mode: api.Exclusive, HoldersCount: 1, QueueLength: 1, Index: 4,
			Holders: []api.Holder{{LeaseID: "a1", Owner: "alice", Token: 3, Mode: api.Exclusive, AcquiredAt: api.Time{Time: time.Now().Add(-26 * time.Minute)}}},
			Queue:   []api.Waiter{{LeaseID: "b1", Owner: "bob", Position: 1, QueuedAt: api.Time{Time: time.Now()}}},
		},
		lease: api.LeaseState{LeaseID: "a1", Owner: "alice", TTL: "30s", ExpiresInMillis: 6000, HeardMillis: new(int64(24_000))},
		waits: api.Waits{Waits: []api.Wait{
			{LockName: name, LeaseID: "b1", Owner: "bob", WaitedMillis: 1_560_000, Behind: []api.WaitHolder{{LeaseID: "a1", Owner: "alice", HeldMillis: 2_000_000, HeardMillis: new(int64(24_000)), ExpiresInMillis: 6000, TTLMillis: 30_000}}, BehindCount: 1},
			{LockName: name, LeaseID: "c1", Owner: "carol", WaitedMillis: 1000},
		}},
		cluster: api.Cluster{
			Node: "n1", Nodes: []api.Node{{Name: "n1", Up: true, State: api.NodeActive}, {Name: "n2", Up: true}, {Name: "n3", Up: true}},
			Groups: []api.Group{{Leader: "n1", Replicas: []string{"n1", "n2", "n3"}}, {ID: 1, Leader: "n2", Replicas: []string{"n1", "n2", "n3"}, Weight: 10}},
		},
	}
}

// visit returns the answer of a page, and its HTML with one space for any space.
func visit(t *testing.T, rest http.Handler, r *http.Request) (answer *httptest.ResponseRecorder, html string) {
	t.Helper()
	answer = httptest.NewRecorder()
	New(rest, func() bool { return false }).ServeHTTP(answer, r)
	if got := answer.Header().Get("Content-Type"); got != "text/html; charset=utf-8" {
		t.Errorf("Content-Type %q", got)
	}
	return answer, strings.Join(strings.Fields(answer.Body.String()), " ")
}

func mustContain(t *testing.T, html string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(html, text) {
			t.Errorf("the page does not contain %q:\n%s", text, html)
		}
	}
}

const lockPage = "/ui/locks/jobs/nightly"

func TestPages(t *testing.T) {
	for path, texts := range map[string][]string{
		"/ui/":                               {"All 2 groups have a leader. The cluster would survive the loss of 1 node.", "26 minutes</time>", `"Waiters" class="number">2<`, "silent for <time"},
		lockPage:                             {"alice", "silent for", "26 minutes</time>", "gets it 30 s later", "got the lock"},
		"/ui/locks":                          {`href="./locks/jobs/nightly"`, "alice"},
		"/ui/locks?search=jobs/":             {"alice"},
		"/ui/locks?search=nigh&show=awaited": {`href="./locks/jobs/nightly"`, "alice"},
		"/ui/cluster":                        {"leads", "follows", `remove n4</th> <td data-label="Progress"><progress max="8" value="3"></progress> 3 of 8 replicas`, "add groups 3</th> <td>done <time"},
	} {
		answer, html := visit(t, newFakeREST(t), httptest.NewRequest("GET", path, nil))
		if answer.Code != http.StatusOK {
			t.Errorf("%s: status %d", path, answer.Code)
		}
		mustContain(t, html, texts...)
		if strings.Contains(html, "somebody else") {
			t.Errorf("%s shows an event of another lock", path)
		}
	}
}

// The texts of clients are never markup, and only plain web addresses are links.
func TestTextsOfStrangers(t *testing.T) {
	f := newFakeREST(t)
	const markup = `</bdi><script>alert(1)</script>`
	f.lock.Lock = `a//../b"` + markup
	f.waits.Waits[0].Lock, f.waits.Waits[0].Owner, f.waits.Waits[0].Behind[0].Owner = f.lock.Lock, markup, markup
	h := &f.lock.Holders[0]
	h.Owner = markup + "\u202etxt.exe"
	h.Metadata = map[string]string{
		markup: markup, "1": "javascript:alert(1)", "2": "https://bank.example@evil.example/", "3": "https://b\u0430nk.example/", "4": `https://ci.example/?a="><b>&c`, "5": "data:text/html,x",
	}
	f.lock.Queue[0].Metadata = h.Metadata
	for _, path := range []string{"/ui/", "/ui/locks", "/ui" + lockPath(f.lock.LockName)[1:]} {
		answer, html := visit(t, f, httptest.NewRequest("GET", path, nil))
		if answer.Code != http.StatusOK || strings.Contains(html, markup) || strings.Contains(html, "\u202e") || strings.Count(html, "<script") != 1 {
			t.Errorf("%s: status %d, %s", path, answer.Code, html)
		}
		mustContain(t, html, "./locks/jobs/-?lock=a%2F%2F..%2Fb%22%3C%2Fbdi%3E%3Cscript%3E")
	}
	_, html := visit(t, f, httptest.NewRequest("GET", "/ui"+lockPath(f.lock.LockName)[1:], nil))
	mustContain(t, html, "[U&#43;202E]txt.exe", `rel="noopener noreferrer nofollow"`)
	if n := strings.Count(html, "noreferrer"); n != 2 { // of the holder and of the queue
		t.Errorf("%d links: %s", n, html)
	}
}

func take(fields url.Values) *http.Request {
	r := httptest.NewRequest("POST", lockPage, strings.NewReader(fields.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return r
}

// The lock stays closed for the whole TTL of the old holder, which may have renewed its lease since.
func TestTake(t *testing.T) {
	for _, test := range []struct {
		fields url.Values
		want   api.ForceReleaseRequest
		text   string
	}{
		{url.Values{"token": {"3"}, "reason": {"dead"}}, api.ForceReleaseRequest{Reason: "dead", Token: 3, LockDelay: "30s"}, `can have it in <span class="countdown" data-seconds="30">`},
		{url.Values{"token": {"3"}, "reason": {"dead"}, "at_once": {"yes"}}, api.ForceReleaseRequest{Reason: "dead", Token: 3, LockDelay: "0s"}, "can have it now"},
	} {
		f := newFakeREST(t)
		answer, html := visit(t, f, take(test.fields))
		if answer.Code != http.StatusOK || len(f.forced) != 1 || f.forced[0] != test.want {
			t.Errorf("%v: status %d, sent %+v", test.fields, answer.Code, f.forced)
		}
		mustContain(t, html, test.text)
	}
}

// Nobody loses a lock that the visitor has not seen with that holder.
func TestTakeFromAnEarlierHolder(t *testing.T) {
	for token, status := range map[string]int{"2": http.StatusConflict, "0": http.StatusBadRequest, "": http.StatusBadRequest, "x": http.StatusBadRequest} {
		f := newFakeREST(t)
		answer, html := visit(t, f, take(url.Values{"token": {token}, "reason": {"dead"}}))
		if answer.Code != status || len(f.forced) != 0 {
			t.Errorf("token %q: status %d, sent %+v", token, answer.Code, f.forced)
		}
		mustContain(t, html, "Nothing was taken", "alice")
	}
}

func TestRefusals(t *testing.T) {
	for status, text := range map[int]string{
		http.StatusUnauthorized: "lockd status", http.StatusForbidden: "You may not see this", http.StatusServiceUnavailable: "Not available now", http.StatusBadRequest: "Because.",
	} {
		f := newFakeREST(t)
		f.refusal = &api.Problem{Status: status, Detail: "because"}
		for _, path := range []string{"/ui/", "/ui/locks", "/ui/cluster", lockPage} {
			answer, html := visit(t, f, httptest.NewRequest("GET", path, nil))
			if answer.Code != status {
				t.Errorf("%s: status %d, want %d", path, answer.Code, status)
			}
			mustContain(t, html, text)
		}
	}
	if answer, _ := visit(t, newFakeREST(t), httptest.NewRequest("GET", "/ui/nothing", nil)); answer.Code != http.StatusNotFound {
		t.Errorf("an unknown page has the status %d", answer.Code)
	}
}

// A lost leader is in the first sentence, also if the waits cannot be read because of it.
func TestHealth(t *testing.T) {
	up := func(names ...string) (nodes []api.Node) {
		for _, name := range []string{"n1", "n2", "n3"} {
			nodes = append(nodes, api.Node{Name: name, Up: strings.Contains(strings.Join(names, " "), name)})
		}
		return nodes
	}
	for _, test := range []struct {
		nodes         []api.Node
		leader        string
		state, prefix string
	}{
		{up("n1", "n2", "n3"), "n1", "Cluster healthy", "All 2 groups"},
		{up("n1", "n2"), "n1", "Cluster at risk", "All 2 groups have a leader. n3 does not answer."},
		{up("n1", "n3"), "", "Cluster unhealthy", "No leader is known for: group 1. Nobody can acquire or release a lock there. n2 does not answer."},
		{up("n1"), "n1", "Cluster unhealthy", "A group has lost its majority."},
	} {
		c := api.Cluster{Nodes: test.nodes, Groups: []api.Group{{ID: 1, Leader: test.leader, Replicas: []string{"n1", "n2", "n3"}}, {ID: 2, Leader: "n1", Replicas: []string{"n1", "n2", "n3"}}}}
		if got := healthOf(&c); got.State != test.state || !strings.HasPrefix(got.Sentence, test.prefix) {
			t.Errorf("%+v, want %s: %s", got, test.state, test.prefix)
		}
	}
}

func TestDurationInWords(t *testing.T) {
	for d, want := range map[time.Duration]string{
		-time.Second: "0 s", 1999 * time.Millisecond: "1 s", 119 * time.Second: "119 s", 26*time.Minute + 59*time.Second: "26 minutes",
		3 * time.Hour: "3 hours", 50 * time.Hour: "2 days",
	} {
		if got := strings.ReplaceAll(durationInWords(d), "\u00a0", " "); got != want {
			t.Errorf("%v: %q, want %q", d, got, want)
		}
	}
}

func TestEveryPageWarnsWhileTheNodeIsInsecure(t *testing.T) {
	var isInsecure bool
	pages := New(newFakeREST(t), func() bool { return isInsecure })
	for _, isInsecure = range []bool{true, false} {
		for _, path := range []string{"/ui/", "/ui/locks", "/ui/cluster", "/ui/locks/jobs/nightly", "/ui/missing"} {
			w := httptest.NewRecorder()
			pages.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
			if warns := strings.Contains(w.Body.String(), "This node is insecure"); warns != isInsecure {
				t.Errorf("%s, insecure %v: warning %v", path, isInsecure, warns)
			}
		}
	}
}

func TestNowNamesAMultilockThatBlocksAFreeLock(t *testing.T) {
	rest := newFakeREST(t)
	free, held := api.LockName{Namespace: "jobs", Lock: "free"}, rest.lock.LockName
	rest.waits = api.Waits{
		Waits: []api.Wait{
			{LockName: free, Owner: "alice", Reserved: true, Multilock: &api.WaitingMultilock{Owner: "<bob>"}},
		},
		Deadlocks: [][]api.DeadlockedLease{{
			{Owner: "alice", WaitsFor: free, BehindMultilock: true}, {Owner: "<bob>", WaitsFor: held},
		}},
	}
	_, html := visit(t, rest, httptest.NewRequest(http.MethodGet, "/ui/", nil))
	mustBeInOrder(t, html, "deadlock 1", "&lt;bob&gt;</bdi> <span class=\"detail\">(reserved)", "alice",
		"deadlock 1", "alice", "&lt;bob&gt;")
	rest.waits.Deadlocks = nil
	mustBeInOrder(t, pageAt(t, rest, "/ui/"), "reserved for a multi-lock", "&lt;bob&gt;", "alice")
}
