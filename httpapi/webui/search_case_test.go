package webui

import (
	"net/http"
	"testing"

	"lockd/api"
	"lockd/httpapi/internal/pagequery"
)

func TestEveryRequestOfASearchIgnoresCase(t *testing.T) {
	f := newFakeREST(t)
	rest := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		isSearch := r.URL.Path != "/v1/jobs" && q.Get("contains")+q.Get("owner") == "dEPLOY"
		if !isSearch || !pagequery.Of(r.Context()).IgnoreCase {
			f.ServeHTTP(w, r)
		} else if q.Get("after") == "" {
			f.write(w, map[string]string{"next": "a"})
		} else if q.Has("owner") {
			f.write(w, api.LeasePage{Leases: []api.Lease{{LeaseState: api.LeaseState{LeaseID: "of-deploy"}}}})
		} else {
			f.write(w, api.ListPage{Locks: []api.LockState{{LockName: api.LockName{Namespace: "jobs", Lock: "Deploy"}}}})
		}
	})
	mustContain(t, pageAt(t, rest, "/ui/locks?search=dEPLOY&in=jobs"), "./locks/jobs/Deploy")
	mustContain(t, pageAt(t, rest, "/ui/locks?search=dEPLOY&leases_after="), "./leases/of-deploy")
	mustContain(t, pageAt(t, rest, "/ui/locks?search=NIGHT&show=awaited"), "./locks/jobs/nightly")
}
