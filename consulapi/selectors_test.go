package consulapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"lockd/internal/access"
)

func TestOtherSetsOfKeysAreRefused(t *testing.T) {
	for _, tt := range []struct {
		query   string
		header  http.Header
		refused string // what the error names; "" if the request is served
	}{
		{query: "dc=west", refused: "parameter dc"},
		{query: "dc=default", refused: "parameter dc"},
		{query: "dc=dc1&dc=west", refused: "parameter dc"},
		{query: "datacenter=west", refused: "parameter datacenter"},
		{query: "ns=team", refused: "parameter ns"},
		{query: "ns=*", refused: "parameter ns"},
		{query: "namespace=team", refused: "parameter namespace"},
		{query: "partition=team", refused: "parameter partition"},
		{query: "ap=team", refused: "parameter ap"},
		{header: http.Header{"X-Consul-Namespace": {"team"}}, refused: "header X-Consul-Namespace"},
		{header: http.Header{"X-Consul-Partition": {"team"}}, refused: "header X-Consul-Partition"},

		{query: "dc=dc1&datacenter=DC1&ns=default&namespace=default&partition=default&ap=default"},
		{query: "dc=&datacenter&ns=&namespace=&partition=&ap="},
		{header: http.Header{"X-Consul-Namespace": {"default"}, "X-Consul-Partition": {""}}},
		{query: "peer=west&sameness-group=all&near=_agent&stale&cached&pretty&unknown=1"},
	} {
		for _, rt := range newTestServer(nil).routes {
			f := new(fakeService)
			f.holdBySession(keyMetadata{session: testSession})
			target := strings.NewReplacer("{key}", "a", "{session}", testSession).Replace(rt.pattern())
			if rt.method == http.MethodDelete {
				f.view.Holders = nil
			}
			r := httptest.NewRequest(rt.method, target+"?acquire="+testSession+"&"+tt.query, strings.NewReader(`{"TTL":"1h"}`))
			r.Header = tt.header
			w := httptest.NewRecorder()
			newTestServer(f).ServeHTTP(w, r.WithContext(access.WithCaller(r.Context(), access.Operator("ci"))))

			isServed := w.Code == http.StatusOK
			isRefused := w.Code == http.StatusBadRequest && f.command == nil &&
				strings.Contains(w.Body.String(), "remove the "+tt.refused+",")
			if tt.refused == "" && !isServed || tt.refused != "" && !isRefused {
				t.Errorf("%s %s with %v: %d %s", r.Method, r.URL, tt.header, w.Code, w.Body)
			}
		}
	}
}

func TestSessionsInOtherSetsAreRefused(t *testing.T) {
	for body, want := range map[string]int{
		`{"TTL": "1h", "Namespace": "team"}`:                     http.StatusBadRequest,
		`{"TTL": "1h", "partition": "team"}`:                     http.StatusBadRequest,
		`{"TTL": "1h", "Namespace": "default", "Partition": ""}`: http.StatusOK,
		`{"TTL": "1h", "Namespace": null}`:                       http.StatusOK,
	} {
		f := new(fakeService)
		response := send(t, newTestServer(f), "PUT /v1/session/create", body)
		if isCreated := f.command != nil; response.StatusCode != want || isCreated != (want == http.StatusOK) {
			t.Errorf("%s: %d %s, want %d", body, response.StatusCode, readBody(t, response), want)
		}
	}
}

func TestConfiguredDatacenterIsTheOnlyOne(t *testing.T) {
	s := New(Config{Datacenter: "west"}, new(fakeService))
	for query, want := range map[string]string{
		"":        `"Datacenter":"west"`,
		"dc=west": `"Datacenter":"west"`,
		"dc=dc1":  `no datacenter but "west"`,
	} {
		r, w := httptest.NewRequest(http.MethodGet, "/v1/agent/self?"+query, nil), httptest.NewRecorder()
		s.ServeHTTP(w, r.WithContext(access.WithCaller(r.Context(), access.Operator("ci"))))
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: %d %s, want %s", r.URL, w.Code, w.Body, want)
		}
	}
}
