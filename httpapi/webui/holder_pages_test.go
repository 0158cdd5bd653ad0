package webui

import (
	"net/http"
	"net/url"
	"testing"

	"lockd/api"
)

// A holder that the visitor has seen moves to a later page if earlier ones store more metadata.
func TestTakeFromAHolderOnALaterPage(t *testing.T) {
	f := newFakeREST(t)
	f.lock.HoldersCount, f.lock.HoldersNext = 2, 3
	rest := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("holders_after") == "8" {
			f.write(w, api.LockState{Holders: []api.Holder{{LeaseID: "a1", Token: 9}}})
		} else {
			f.ServeHTTP(w, r)
		}
	})
	response, _ := visit(t, rest, take(url.Values{"token": {"9"}, "reason": {"dead"}}))
	if response.Code != http.StatusOK || len(f.forced) != 1 || f.forced[0].Token != 9 {
		t.Errorf("status %d, sent %+v", response.Code, f.forced)
	}
}
