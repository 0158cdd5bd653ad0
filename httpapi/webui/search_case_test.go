package webui

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"lockd/api"
)

func TestSearchIgnoresCase(t *testing.T) {
	f := newFakeREST(t)
	var locks api.ListPage
	var leases api.LeasePage
	for i := range 102 {
		name := api.LockName{Namespace: "jobs", Lock: fmt.Sprintf("Deploy-%03d", i)}
		locks.Locks = append(locks.Locks, api.LockState{LockName: name})
		leases.Leases = append(leases.Leases, api.Lease{
			LeaseState: api.LeaseState{LeaseID: fmt.Sprint("id", i)}, Locks: []api.LeaseLock{{Owner: "Ann"}},
		})
	}
	search := func(query string) string {
		_, page := visit(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			q := r.URL.Query()
			isFiltered := q.Get("prefix")+q.Get("contains")+q.Get("owner") != ""
			switch {
			case r.URL.Path == "/v1/namespaces/jobs/locks" && !isFiltered:
				f.write(w, locks)
			case r.URL.Path == "/v1/leases" && !isFiltered:
				f.write(w, leases)
			case isFiltered:
				f.write(w, struct{}{})
			default:
				f.ServeHTTP(w, r)
			}
		}), httptest.NewRequest("GET", "/ui/locks?search="+query, nil))
		return page
	}
	const caveat = "ignored case only in the first"
	mustContain(t, search("dEPLOY"), "Deploy-000", "Deploy-099", "after=Deploy-099")
	mustContain(t, search("Jobs/deploy-101"), "Deploy-101")
	mustLack(t, search("Jobs/deploy-101"), "Deploy-100", caveat)
	mustContain(t, search("aNN"), "./leases/id9", "leases_after=id9")
	mustContain(t, search("NIGHT&show=awaited"), "./locks/jobs/nightly")
	locks.Next = "Deploy-101"
	mustContain(t, search("other"), caveat)
}
