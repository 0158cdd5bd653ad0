package webui

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

const dayMillis int64 = 86_400_000

func TestIsFreeze(t *testing.T) {
	for _, tt := range []struct {
		owner              string
		ttl, heard         int64
		isMonitored, wants bool
	}{
		{"ann@laptop", dayMillis, 0, false, true},
		{"ann@laptop", dayMillis - 1, 0, false, false},
		{"ann: migration", dayMillis, 0, false, true},
		{"ann on call", dayMillis, 60_000, false, true},
		{"run-job 7 on web-1", dayMillis, 20, false, false},
		{"app@web-1: report, process 7", dayMillis, 3_600_000, false, false},
		{"web-1", dayMillis, 0, true, false},
		{"worker.py on web-1", dayMillis + 1, 0, true, true},
	} {
		h := api.Holder{Owner: tt.owner, TTLMillis: tt.ttl, HeardMillis: &tt.heard}
		if tt.isMonitored {
			h.Metadata = map[string]string{api.MetadataOverdueAfter: "26h"}
		}
		if isFreeze(h) != tt.wants {
			t.Errorf("%+v", tt)
		}
	}
}

func TestPagesOfAFreezeSpeakOfAFreeze(t *testing.T) {
	day := newLeaseREST(t)
	day.whole.TTL, day.whole.HeardMillis = "86400s", new(dayMillis-6000)
	day.lock.Holders[0].TTLMillis = dayMillis
	for _, f := range []*leaseREST{day, newFreezeREST(t)} {
		for _, path := range []string{lockPage, "/ui/leases/a1"} {
			_, page := visit(t, f, httptest.NewRequest("GET", path, nil))
			mustContain(t, page, "End the freeze safely", `name="at_once"`)
			mustLack(t, page, "stop the job", "its job", "dead", "silent for", "End all leases of the host")
			if strings.Contains(page, "expires sooner by itself") != (f == day) {
				t.Errorf("%s is wrong about waiting: %s", path, page)
			}
		}
	}
}

func TestFreezesOfADayAreListedWithLongLeases(t *testing.T) {
	f := newFakeREST(t)
	lease := func(owner, ttl string) api.Lease {
		return api.Lease{
			LeaseState: api.LeaseState{LeaseID: owner, Owner: owner, TTL: ttl, ExpiresInMillis: dayMillis},
			Locks:      []api.LeaseLock{{LockName: f.lock.LockName, AcquiredAt: api.Time{Time: time.Now()}}},
		}
	}
	all := api.LeasePage{Leases: []api.Lease{
		lease("ann", "86400s"), lease("ordinary", "30s"), lease("run-job 7 on web-1", "86400s"),
	}}
	rest := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/leases" && !r.URL.Query().Has("long") {
			f.write(w, all)
			return
		}
		f.ServeHTTP(w, r)
	})
	for _, id := range []string{"ann", "eve", "eve"} {
		f.addJob("of-"+id, api.JobSucceeded, "1h").Holders = []api.Holder{{LeaseID: id, TTLMillis: dayMillis}}
	}
	for _, path := range []string{"/ui/", "/ui/locks?show=long"} {
		all.Next = ""
		_, page := visit(t, rest, httptest.NewRequest("GET", path, nil))
		mustBeInOrder(t, page, "Long leases", "./leases/ann", "24 hours</span> left")
		mustLack(t, page, "ordinary", "run-job", "can be missing")

		all.Next = "more"
		_, page = visit(t, rest, httptest.NewRequest("GET", path, nil))
		mustContain(t, page, "can be missing")
		if strings.Count(page, "./leases/ann") != 1 || strings.Count(page, "./leases/eve") != 1 {
			t.Errorf("%s does not list each freeze once: %s", path, page)
		}
	}
}
