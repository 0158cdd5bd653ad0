package main

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
)

func TestBlockingQueriesBeyondTheLimitReturnEarly(t *testing.T) {
	var handler http.Handler
	var waits []string
	get := func(path string) { handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", path, nil)) }
	handler = limitConsulWaits(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		waits = append(waits, r.URL.Query().Get("wait"))
		if r.URL.Path == "/first" {
			get("/meanwhile?index=7&wait=2m")
			get("/meanwhile")
		}
	}), 1)
	get("/first?index=7&wait=1m")
	get("/later?index=7&wait=3m")
	if want := []string{"1m", "100ms", "", "3m"}; !slices.Equal(waits, want) {
		t.Errorf("the waits are %q, want %q", waits, want)
	}
}
