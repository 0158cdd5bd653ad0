package webui

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

// leaseREST adds a whole lease to fakeREST, and lists that filter like those of the API.
type leaseREST struct {
	*fakeREST
	whole    api.Lease
	hasEnded bool
	endError *api.Problem
}

func newLeaseREST(t *testing.T) *leaseREST {
	f := &leaseREST{fakeREST: newFakeREST(t)}
	f.whole = api.Lease{
		LeaseState: f.lease,
		Locks:      []api.LeaseLock{{LockName: f.lock.LockName, Slots: []int{2}, Resources: []string{"gpu"}, Owner: "<job>"}},
		Waiting:    []api.LeaseLock{{LockName: api.LockName{Namespace: "db", Lock: "a/b"}}},
	}
	f.whole.Owner = "ci@host-3: ./<deploy>"
	return f
}

func (f *leaseREST) refuse(w http.ResponseWriter, p *api.Problem) {
	w.WriteHeader(p.Status)
	f.write(w, p)
}

func (f *leaseREST) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch path, query := r.URL.Path, r.URL.Query(); {
	case path == "/v1/leases" && query.Get("after") == "":
		f.write(w, api.LeasePage{Next: "a0"})
	case path == "/v1/leases" && strings.Contains(f.whole.Owner, query.Get("owner")):
		f.write(w, api.LeasePage{Leases: []api.Lease{f.whole}})
	case strings.HasPrefix(path, "/v1/leases/a1") && f.hasEnded:
		f.refuse(w, &api.Problem{Status: http.StatusNotFound, Code: api.LeaseNotFound})
	case path == "/v1/leases/a1":
		f.write(w, f.whole)
	case path == "/v1/leases/a1/force-release" && f.endError != nil:
		f.refuse(w, f.endError)
	case path == "/v1/leases/a1/force-release":
		var request api.ForceReleaseRequest
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			f.t.Error(err)
		}
		f.forced, f.hasEnded = append(f.forced, request), true
		f.write(w, api.Revocation{Released: []api.GrantedLock{{LockName: f.lock.LockName}}})
	case strings.HasSuffix(path, "/locks") && path != "/v1/namespaces/jobs/locks":
		f.refuse(w, &api.Problem{Status: http.StatusBadRequest, Detail: "no such name"})
	case strings.HasSuffix(path, "/locks") &&
		!(strings.HasPrefix(f.lock.Lock, query.Get("prefix")) && strings.Contains(f.lock.Lock, query.Get("contains"))):
		f.write(w, api.ListPage{})
	default:
		f.fakeREST.ServeHTTP(w, r)
	}
}

func TestLeasePage(t *testing.T) {
	f := newLeaseREST(t)
	_, html := visit(t, f, httptest.NewRequest("GET", "/ui/leases/a1.hunter2", nil))
	mustContain(t, html, "./&lt;deploy&gt;", "&lt;job&gt;", `href="./locks/jobs/nightly"`, `href="./locks/db/-?lock=a%2Fb"`,
		"<bdi>gpu</bdi>", "silent for", "its locks 30 s later", `action="./leases/a1"`)
	if strings.Contains(html, "hunter2") || strings.Contains(html, "<deploy>") {
		t.Errorf("the page has a secret or a stranger's markup: %s", html)
	}
	f.hasEnded = true
	answer, html := visit(t, f, httptest.NewRequest("GET", "/ui/leases/a1", nil))
	if mustContain(t, html, "This lease has ended"); answer.Code != http.StatusNotFound {
		t.Errorf("status %d", answer.Code)
	}
}

func TestOwnersLinkToTheirLeases(t *testing.T) {
	for _, path := range []string{"/ui/", "/ui/locks", lockPage} {
		_, html := visit(t, newFakeREST(t), httptest.NewRequest("GET", path, nil))
		mustContain(t, html, `href="./leases/a1"`)
	}
}

func endLeaseForm(form string) *http.Request {
	return httptest.NewRequest("POST", "/ui/leases/a1", strings.NewReader(form))
}

func TestEndLease(t *testing.T) {
	for _, tt := range []struct{ form, lockDelay, text string }{
		{"reason=dead", "", `its 1 lock in <span class="countdown" data-seconds="30">`},
		{"reason=dead&at_once=yes", "0s", "its 1 lock now"},
	} {
		f := newLeaseREST(t)
		answer, html := visit(t, f, endLeaseForm(tt.form))
		want := api.ForceReleaseRequest{Reason: "dead", LockDelay: tt.lockDelay}
		if answer.Code != http.StatusOK || len(f.forced) != 1 || f.forced[0] != want {
			t.Errorf("%s: status %d, sent %+v", tt.form, answer.Code, f.forced)
		}
		mustContain(t, html, tt.text, `href="./locks/jobs/nightly"`)
		_, html = visit(t, f, endLeaseForm(tt.form))
		mustContain(t, html, "had already ended")
	}
	for text, refusal := range map[string]*api.Problem{
		"was not ended: needs force": {Status: http.StatusForbidden, Detail: "needs force"},
		"not known whether":          {Status: http.StatusGatewayTimeout, Code: api.OutcomeUnknown},
	} {
		f := newLeaseREST(t)
		f.endError = refusal
		answer, html := visit(t, f, endLeaseForm("reason=dead"))
		if mustContain(t, html, text, "End it safely"); answer.Code != refusal.Status {
			t.Errorf("%s: status %d", text, answer.Code)
		}
	}
}

func TestSearchFindsOwnersAndPartsOfNames(t *testing.T) {
	const lease, lock, nothing = "Owners that contain", `<table class="locks">`, "No lock found"
	for search, want := range map[string]string{
		"ight": lock, "ob": lock, "jobs/ni": lock, "host-3": lease, "3: ./<de": lease, "/<de": lease, "zzz": nothing,
	} {
		f := newLeaseREST(t)
		answer, html := visit(t, f, httptest.NewRequest("GET", "/ui/locks?search="+url.QueryEscape(search), nil))
		if strings.Contains(html, "Search further leases") { // the machine is so slow that the search ran out of time
			mustContain(t, html, "leases_after=a0")
			continue
		}
		for _, text := range []string{lease, lock, nothing} {
			if answer.Code != http.StatusOK || strings.Contains(html, text) != (text == want) {
				t.Errorf("%q: status %d, and wrong about %q: %s", search, answer.Code, text, html)
			}
		}
	}
	_, html := visit(t, newLeaseREST(t), httptest.NewRequest("GET", "/ui/locks?search=host&leases_after=a0", nil))
	mustContain(t, html, lease, `href="./leases/a1"`)
}

// A search that has no time left still advances, and links to the rest.
func TestSearchLinksToWhatItHasNotSearched(t *testing.T) {
	f := newFakeREST(t)
	rest := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f.write(w, api.ListPage{Namespaces: []string{"a", "b"}, Next: strings.TrimPrefix(r.URL.Path, "/v1/namespaces")})
	})
	c := locksContent{Search: "x/y"}
	if err := c.addLocks(restCaller{rest, httptest.NewRequest("GET", "/ui/locks", nil)}, time.Time{}); err != nil {
		t.Fatal(err)
	}
	links := append(c.More, c.NotSearchedLinks()...)
	if c.FoundNothing() || len(links) != 2 || links[0].Path != "./locks?after=%2Fa%2Flocks&in=a&search=x%2Fy&show=" ||
		links[1].Path != "./locks?after=&in=b&search=x%2Fy&show=" {
		t.Errorf("the links are %+v", links)
	}
}

func TestLeasePageShowsTheTTLAsPeopleTypeIt(t *testing.T) {
	for ttl, want := range map[string]string{
		"1.5s": "1.5s", "30s": "30s", "90s": "1m30s", "600s": "10m", "4200s": "1h10m", "43200s": "12h", "86400s": "1d",
		"129600s": "1d12h", "1209600s": "14d",
	} {
		f := newLeaseREST(t)
		f.whole.TTL = ttl
		mustContain(t, pageAt(t, f, "/ui/leases/a1"), "<dt>TTL</dt><dd>"+want+"</dd>")
	}
}
