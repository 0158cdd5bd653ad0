package webui

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/httpapi/internal/pagequery"
)

const (
	dayMillis int64 = 86_400_000
	jobOwner        = "run-job 7 on web-1"
)

func TestPagesOfAFreezeSpeakOfAFreeze(t *testing.T) {
	day := newLeaseREST(t)
	day.whole.TTL, day.whole.HeardMillis = "86400s", new(dayMillis-6000)
	day.lock.Holders[0].TTLMillis = dayMillis
	day.whole.Freeze, day.lock.Holders[0].Freeze = true, true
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

// serveDayLeases has a long lease of "bob", and a lease of a day for each owner, with its index as its id. All
// but those of jobOwner are freezes.
func serveDayLeases(t *testing.T, owners ...string) http.Handler {
	f := newFakeREST(t)
	lease := func(id, owner, ttl string) api.Lease {
		return api.Lease{
			LeaseState: api.LeaseState{
				LeaseID: id, Owner: owner, TTL: ttl, ExpiresInMillis: dayMillis, Freeze: owner != jobOwner,
			},
			Locks: []api.LeaseLock{{LockName: f.lock.LockName, AcquiredAt: api.Time{Time: time.Now()}}},
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("long") {
			f.write(w, api.LeasePage{Leases: []api.Lease{lease("long", "bob", "172800s")}})
			return
		}
		if !pagequery.Of(r.Context()).DayLeasesOnly {
			f.ServeHTTP(w, r)
			return
		}
		first := 0
		if after, err := strconv.Atoi(r.URL.Query().Get("after")); err == nil {
			first = after + 1
		}
		var page api.LeasePage
		end := min(first+api.MaxPageItems, len(owners))
		for i := first; i < end; i++ {
			page.Leases = append(page.Leases, lease(strconv.Itoa(i), owners[i], "86400s"))
		}
		if end < len(owners) {
			page.Next = strconv.Itoa(end - 1)
		}
		f.write(w, page)
	})
}

func TestFreezesOfADayAreListedWithLongLeases(t *testing.T) {
	rest := serveDayLeases(t, append(slices.Repeat([]string{jobOwner}, 1500), "ann")...)
	for _, path := range []string{"/ui/", "/ui/locks?show=long"} {
		page := pageAt(t, rest, path)
		mustBeInOrder(t, page, "Long leases", "./leases/long", "./leases/1500", "24 hours</span> left")
		mustLack(t, page, "run-job", "further long leases")
	}
}

func TestFreezesOfADayArePaged(t *testing.T) {
	for owner, count := range map[string]int{
		"eve": leasesPerPage, jobOwner: maxDayLeaseRequests * api.MaxPageItems,
	} {
		rest := serveDayLeases(t, append(slices.Repeat([]string{owner}, count), "ann")...)
		cursor, last := "days_after="+strconv.Itoa(count-1), "./leases/"+strconv.Itoa(count)
		page := pageAt(t, rest, "/ui/locks?show=long")
		mustContain(t, page, "./leases/long", cursor+"&amp;show=long")
		mustLack(t, page, last)

		page = pageAt(t, rest, "/ui/locks?show=long&"+cursor)
		mustContain(t, page, last)
		mustLack(t, page, "./leases/long", "further long leases")
	}
}
