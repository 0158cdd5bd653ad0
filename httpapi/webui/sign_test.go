package webui

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"lockd/httpapi/internal/pagequery"
)

func TestSilenceIsJudgedByTheTTL(t *testing.T) {
	const heard, silent, dead = `class="alive"`, `class="quiet">silent for`, "probably dead"
	for _, tt := range []struct {
		name                    string
		ttl, silence, expiresIn int64 // seconds
		want                    string
	}{
		{"a client that renews", 30, 10, 20, heard},
		{"a client that has missed a renewal", 30, 16, 14, silent},
		{"a script in a long step", 900, 890, 10, silent},
		{"a client with a hold", 30, 10, 3000, heard},
		{"a client with a hold that has missed a renewal", 30, 16, 3000, silent},
		{"a dead client with a hold", 30, 31, 3000, dead},
	} {
		f := newLeaseREST(t)
		f.whole.TTL = fmt.Sprint(tt.ttl, "s")
		f.whole.HeardMillis, f.whole.ExpiresInMillis = new(tt.silence*1000), tt.expiresIn*1000
		h := &f.waits.Waits[0].Behind[0]
		h.TTLMillis, h.HeardMillis, h.ExpiresInMillis = tt.ttl*1000, f.whole.HeardMillis, f.whole.ExpiresInMillis
		paths := []string{"/ui/", lockPage, "/ui/leases/a1", "/ui/locks?search=host&leases_after=a0", hostPage}
		for _, path := range paths {
			_, html := visit(t, f, httptest.NewRequest("GET", path, nil))
			for _, text := range []string{heard, silent, dead} {
				if strings.Contains(html, text) != (text == tt.want) {
					t.Errorf("%s: %s is wrong about %q", tt.name, path, text)
				}
			}
		}
	}
}

// A lease can have 10,000 locks, and the page shows 25 holders at each refresh.
func TestNowReadsNoOrdinaryLeaseAmongManyLocks(t *testing.T) {
	f := newFakeREST(t)
	f.activity.Current.HeldLocks = 10_000
	rest := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isIndexed := r.URL.Query().Has("long") || pagequery.Of(r.Context()).DayLeasesOnly
		if strings.HasPrefix(r.URL.Path, "/v1/leases") && !isIndexed {
			t.Errorf("the page reads %s", r.URL)
		}
		f.ServeHTTP(w, r)
	})
	_, html := visit(t, rest, httptest.NewRequest("GET", "/ui/", nil))
	mustContain(t, html, "silent for")
}

func TestNowDoesNotPresumeASilentHolderDead(t *testing.T) {
	_, html := visit(t, newFakeREST(t), httptest.NewRequest("GET", "/ui/", nil))
	if mustContain(t, html, `class="quiet">silent for`); strings.Contains(html, "probably dead") {
		t.Errorf("the holder is within its TTL: %s", html)
	}
}
