package webui

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"lockd/api"
)

func TestPageClearsOnlyTheRankThatItShows(t *testing.T) {
	f := newFakeREST(t)
	f.lock = api.LockState{LockName: f.lock.LockName, Rank: 42}
	_, html := visit(t, f, httptest.NewRequest("GET", lockPage, nil))
	mustContain(t, html, "Rank 42", `name="rank" value="42"`)
	for rank, status := range map[string]int{"41": http.StatusConflict, "0": http.StatusBadRequest} {
		response, _ := visit(t, f, take(url.Values{"rank": {rank}, "reason": {"reset"}}))
		if response.Code != status || f.lock.Rank != 42 {
			t.Errorf("rank %s: status %d, and the lock has %d", rank, response.Code, f.lock.Rank)
		}
	}
	_, html = visit(t, f, take(url.Values{"rank": {"42"}, "reason": {"reset"}}))
	mustContain(t, html, "The rank is cleared.")
	if strings.Contains(html, "Rank 42") || strings.Contains(html, "The next one can have it") {
		t.Errorf("after the clearing: %s", html)
	}
}
