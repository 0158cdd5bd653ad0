package webui

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

// newFreezeREST returns a cluster whose holder has a TTL of 14 days, and has sent nothing for 11.
func newFreezeREST(t *testing.T) *leaseREST {
	const day int64 = 86_400_000
	f := newLeaseREST(t)
	f.whole.TTL, f.whole.HeardMillis, f.whole.ExpiresInMillis = "336h0m0s", new(11*day), 3*day
	f.lock.Holders[0].TTLMillis, f.lock.Holders[0].ExpiresInMillis = 14*day, 3*day
	h := &f.waits.Waits[0].Behind[0]
	h.TTLMillis, h.HeardMillis, h.ExpiresInMillis = 14*day, new(11*day), 3*day
	f.whole.Freeze, f.lock.Holders[0].Freeze, h.Freeze = true, true, true
	return f
}

func TestLongLeaseShowsItsEndInsteadOfSilence(t *testing.T) {
	for _, path := range []string{
		"/ui/", lockPage, "/ui/leases/a1", "/ui/locks", "/ui/locks?show=awaited",
		"/ui/locks?search=host&leases_after=a0",
	} {
		_, html := visit(t, newFreezeREST(t), httptest.NewRequest("GET", path, nil))
		mustContain(t, html, "long lease</strong> until", "3 days</span> left")
		for _, text := range []string{"silent for", "silent holder", "probably dead"} {
			if strings.Contains(html, text) {
				t.Errorf("%s says %q", path, text)
			}
		}
	}
}

func TestHostPageShowsALongLeaseButSparesIt(t *testing.T) {
	_, html := visit(t, newFreezeREST(t), httptest.NewRequest("GET", hostPage, nil))
	mustContain(t, html, "./leases/a1", "3 days</span> left")
	if strings.Contains(html, `name="leases"`) || strings.Contains(html, "has no leases") {
		t.Errorf("the page offers to end the lease, or denies it: %s", html)
	}
}

func TestFormsWaitAnHourForALongLease(t *testing.T) {
	f := newFreezeREST(t)
	for _, path := range []string{lockPage, "/ui/leases/a1"} {
		_, html := visit(t, f, httptest.NewRequest("GET", path, nil))
		mustContain(t, html, "60 minutes later")
	}
	visit(t, f, httptest.NewRequest("POST", lockPage, strings.NewReader("token=3&reason=forgotten")))
	if len(f.forced) != 1 || f.forced[0].LockDelay != "1h0m0s" {
		t.Errorf("forced releases: %+v", f.forced)
	}
}

func TestLongLeasesAreListedWithoutWaiters(t *testing.T) {
	f := newFreezeREST(t)
	f.waits = api.Waits{}
	f.whole.Locks[0].AcquiredAt.Time = time.Now()
	old := f.whole
	old.Owner = "<forgotten>"
	old.Locks = []api.LeaseLock{{LockName: f.lock.LockName, AcquiredAt: api.Time{Time: time.Unix(1, 0)}}}
	var failure *api.Problem
	rest := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !r.URL.Query().Has("long"):
			f.ServeHTTP(w, r)
		case failure != nil:
			f.refuse(w, failure)
		default:
			f.write(w, api.LeasePage{Leases: append(slices.Repeat([]api.Lease{f.whole}, 10), old), Next: "z"})
		}
	})
	for path, link := range map[string]string{"/ui/": "?show=long", "/ui/locks?show=long": "?after=z&amp;show=long"} {
		_, html := visit(t, rest, httptest.NewRequest("GET", path, nil))
		mustBeInOrder(t, html, "&lt;forgotten&gt;", "3 days", "ci@host-3", link)
	}
	failure = &api.Problem{Status: http.StatusServiceUnavailable, Detail: "no leader"}
	_, html := visit(t, rest, httptest.NewRequest("GET", "/ui/", nil))
	mustContain(t, html, "Long leases cannot be listed: no leader")
}
