package consulapi

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
)

func TestResponses(t *testing.T) {
	unavailable := &api.UnavailableError{RetryAfter: time.Second, Reason: "no leader answers"}
	const (
		acquire = "PUT /v1/kv/a/b?acquire=" + testSession
		release = "PUT /v1/kv/a/b?release=" + testSession
		renew   = "PUT /v1/session/renew/" + testSession
		destroy = "PUT /v1/session/destroy/" + testSession
		info    = "GET /v1/session/info/" + testSession
		session = `[{"ID":"` + testSession + `","Name":"worker","Node":"n1","LockDelay":5000000000,"Behavior":"delete","TTL":"15s","NodeChecks":[],"ServiceChecks":[],"CreateIndex":1,"ModifyIndex":1}]`
	)
	for name, tt := range map[string]struct {
		request string
		held    bool
		err     error // of the Service
		status  int
		body    string // a part of it
	}{
		"acquire":                        {acquire, false, nil, 200, "true"},
		"acquire a held key":             {acquire, true, &lease.LockHeldError{}, 200, "false"},
		"acquire a reserved key":         {acquire, false, lease.ErrReserved, 200, "false"},
		"acquire without a leader":       {acquire, false, unavailable, 500, "no leader answers"},
		"acquire, outcome unknown":       {acquire, false, api.ErrOutcomeUnknown, 500, "outcome unknown"},
		"acquire by an ended session":    {acquire, false, lease.ErrLeaseNotFound, 500, "invalid session '" + testSession + "'"},
		"acquire with another value":     {acquire, true, lease.ErrModeConflict, 400, "release the key first"},
		"acquire with an unexpected err": {acquire, false, errors.New("secret detail"), 500, "this is a fault of the service"},
		"acquire for a semaphore":        {acquire + "&flags=16210313421097356768", false, nil, 400, "mode permit"},
		"acquire with wrong flags":       {acquire + "&flags=x", false, nil, 400, "whole number"},
		"acquire with cas":               {acquire + "&cas=0", false, nil, 400, "cas"},
		"acquire in another namespace":   {acquire + "&ns=team", false, nil, 400, "Enterprise"},
		"acquire in the default one":     {acquire + "&ns=default&dc=dc1", false, nil, 200, "true"},
		"acquire without a key":          {"PUT /v1/kv/?acquire=" + testSession, false, nil, 400, "1 to 512 bytes"},
		"acquire a key that is too long": {"PUT /v1/kv/" + strings.Repeat("a", 513) + "?acquire=x", false, nil, 400, "1 to 512 bytes"},
		"release":                        {release, true, nil, 200, "true"},
		"release by another session":     {release, true, lease.ErrNotHolder, 200, "false"},
		"release by an ended session":    {release, false, lease.ErrLeaseNotFound, 200, "false"},
		"release without a leader":       {release, true, unavailable, 500, "no leader answers"},
		"put a free key":                 {"PUT /v1/kv/a", false, nil, 400, "?acquire=SESSION"},
		"get a free key":                 {"GET /v1/kv/a", false, nil, 404, ""},
		"get a held key":                 {"GET /v1/kv/a//b?consistent", true, nil, 200, `[{"LockIndex":42,"Key":"a//b","Flags":7,"Value":"aGk=","Session":"` + testSession + `","CreateIndex":42,"ModifyIndex":51}]`},
		"get the value":                  {"GET /v1/kv/a?raw", true, nil, 200, "hi"},
		"get without a leader":           {"GET /v1/kv/a", false, unavailable, 500, "no leader answers"},
		"get with a wrong index":         {"GET /v1/kv/a?index=x", false, nil, 400, "index"},
		"get with a wrong wait":          {"GET /v1/kv/a?index=1&wait=x", false, nil, 400, "wait"},
		"list keys":                      {"GET /v1/kv/a?recurse", false, nil, 400, "mode permit"},
		"list all keys":                  {"GET /v1/kv/?keys", false, nil, 400, "lists of keys"},
		"delete a free key":              {"DELETE /v1/kv/a?cas=7", false, nil, 200, "true"},
		"delete a held key with cas":     {"DELETE /v1/kv/a?cas=51", true, nil, 200, "false"},
		"delete a held key":              {"DELETE /v1/kv/a", true, nil, 400, "force-release"},
		"delete a tree":                  {"DELETE /v1/kv/a?recurse", false, nil, 400, "lists of keys"},
		"renew":                          {renew, false, nil, 200, session},
		"renew an ended session":         {renew, false, lease.ErrLeaseNotFound, 404, "not found"},
		"renew without a leader":         {renew, false, unavailable, 500, "no leader answers"},
		"destroy":                        {destroy, false, nil, 200, "true"},
		"destroy an ended session":       {destroy, false, lease.ErrLeaseNotFound, 200, "true"},
		"destroy without a leader":       {destroy, false, unavailable, 500, "no leader answers"},
		"info":                           {info, false, nil, 200, session},
		"info of an ended session":       {info, false, lease.ErrLeaseNotFound, 200, "[]"},
		"info that blocks":               {info + "?index=1", false, nil, 400, "watch a key"},
		"leader":                         {"GET /v1/status/leader", false, nil, 200, `"n2"`},
		"agent":                          {"GET /v1/agent/self", false, nil, 200, `"NodeName":"n1"`},
		"a longer route":                 {"GET /v1/agent/self/x", false, nil, 404, "only the part"},
		"another route":                  {"GET /v1/catalog/nodes", false, nil, 404, "only the part"},
		"another method":                 {"POST /v1/kv/a", false, nil, 405, "method"},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeService{err: tt.err}
			if tt.held {
				f.holdBySession(keyMetadata{session: testSession, flags: 7, value: []byte("hi")})
			}
			response := send(t, newTestServer(f), tt.request, "")
			if body := readBody(t, response); response.StatusCode != tt.status || !strings.Contains(body, tt.body) {
				t.Errorf("%d %s\nwant %d %s", response.StatusCode, body, tt.status, tt.body)
			}
		})
	}
}

// The first blocking query of a client waits for the first change of a lock that was never
// used.
func TestBlockingQueryContinuesAtTheIndex(t *testing.T) {
	f := new(fakeService)
	s := newTestServer(f)
	index := send(t, s, "GET /v1/kv/a", "").Header.Get("X-Consul-Index")
	if index != "1" || f.read.Wait != 0 {
		t.Fatalf("index %q after %+v", index, f.read)
	}
	for query, want := range map[string]api.LockRead{
		"index=1":               {AfterIndex: 0, Wait: 5 * time.Minute, IsUrgent: true},
		"index=51&wait=15000ms": {AfterIndex: 50, Wait: 15 * time.Second, IsUrgent: true},
		"index=51&wait=1h":      {AfterIndex: 50, Wait: 10 * time.Minute, IsUrgent: true},
		"index=51&wait=0s":      {AfterIndex: 50, Wait: 5 * time.Minute, IsUrgent: true},
		"index=0&wait=1m":       {},
		"wait=1m":               {},
		"consistent=":           {IsUrgent: true},
	} {
		want.Namespace, want.Lock = "old", "a"
		if send(t, s, "GET /v1/kv/a?"+query, ""); f.read != want {
			t.Errorf("%s: read %+v, want %+v", query, f.read, want)
		}
	}
}

func TestDrainAnswersBlockingQueries(t *testing.T) {
	f := new(fakeService)
	f.holdBySession(keyMetadata{session: testSession})
	s := newTestServer(f)
	f.block = func(ctx context.Context) {
		s.Drain()
		<-ctx.Done()
	}
	if response := send(t, s, "GET /v1/kv/a?index=51", ""); response.StatusCode != http.StatusOK {
		t.Errorf("%s: %s", response.Status, readBody(t, response))
	}
}
