package httpapi

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

func TestParseKey(t *testing.T) {
	for value, want := range map[string]string{
		"abc":                                "abc",
		`"abc"`:                              "abc",
		`"a\"b\\c"`:                          `a"b\c`,
		"a b":                                "a b",
		`a"b`:                                `a"b`,
		`a\b`:                                `a\b`,
		strings.Repeat("k", 128):             strings.Repeat("k", 128),
		`"` + strings.Repeat("k", 128) + `"`: strings.Repeat("k", 128),
	} {
		if got, ok := parseIdempotencyKey(value); !ok || got != want {
			t.Errorf("parseKey(%s) = %q, %v, want %q", value, got, ok, want)
		}
	}
	for _, value := range []string{"", `""`, `"`, `"abc`, `"abc"x`, `"abc";p=1`, `"a\b"`, `"abc\"`, "ä", "a\tb", strings.Repeat("k", 129), `"` + strings.Repeat("k", 129) + `"`} {
		if got, ok := parseIdempotencyKey(value); ok {
			t.Errorf("parseKey(%s) = %q", value, got)
		}
	}
}

// keyed has one request for every route that supports an Idempotency-Key.
var keyed = []struct{ method, path, body string }{
	{"POST", acquirePath, `{}`},
	{"POST", "/v1/namespaces/jobs/locks/nightly/release", `{"lease":"` + fakeLeaseSecret + `"}`},
	{"POST", "/v1/namespaces/jobs/locks/nightly/force-release", `{"reason":"stuck"}`},
	{"POST", "/v1/leases", `{}`},
	{"DELETE", "/v1/leases/" + fakeLeaseSecret, ``},
	{"POST", multiAcquire, `{"locks":[{"namespace":"jobs","lock":"a"}]}`},
	{"POST", multiRelease, `{"lease":"` + fakeLeaseSecret + `"}`},
}

func TestEveryLoggedCallTakesAKey(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	for _, call := range keyed {
		if a := n.ask(call.method, call.path, call.body); a.status >= 300 || svc.last().Key != nil {
			t.Errorf("%s without key: %d %s %v", call.path, a.status, a.text, svc.last().Key)
		}
		if a := n.ask(call.method, call.path, call.body, "Idempotency-Key", "k"); a.status >= 300 {
			t.Errorf("%s: %d %s", call.path, a.status, a.text)
		}
		key := svc.last().Key
		if key == nil || len(key.Hash) != 16 || len(key.BodyHash) != 16 {
			t.Errorf("%s: key %v", call.path, key)
		}
		n.ask(call.method, call.path, call.body, "Idempotency-Key", `""`).wantInvalid("Idempotency-Key")
		n.ask(call.method, call.path, call.body, "Idempotency-Key", "k", "Idempotency-Key", "k").wantInvalid("Idempotency-Key")
	}
}

func TestKeepaliveAndReadsIgnoreTheKey(t *testing.T) {
	n := start(t, new(fakeService))
	for _, call := range []struct{ method, path, body string }{
		{"POST", "/v1/leases/" + fakeLeaseSecret + "/keepalive", ""},
		{"POST", "/v1/leases/keepalive", `{"leases":[]}`},
		{"POST", "/v1/namespaces/jobs/locks/nightly/verify", `{"token":1}`},
		{"GET", "/v1/namespaces/jobs/locks/nightly", ""},
	} {
		if a := n.ask(call.method, call.path, call.body, "Idempotency-Key", `"`); a.status != http.StatusOK {
			t.Errorf("%s: %d %s", call.path, a.status, a.text)
		}
	}
}

// A repeated request may spell its path and its body in another way and still has the
// same key.
func TestAKeyBelongsToPathMethodAndBody(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	ask := func(path, body, key string) *leasepb.IdempotencyKey {
		n.ask("POST", path, body, "Idempotency-Key", key)
		return svc.last().Key
	}
	const slash = "/v1/namespaces/jobs/locks/a%2Fb/acquire"
	for name, test := range map[string]struct {
		first, second [3]string // path, body, key
		scope, body   bool
	}{
		"again":            {[3]string{acquirePath, `{}`, "k"}, [3]string{acquirePath, `{}`, "k"}, true, true},
		"quoted":           {[3]string{acquirePath, `{}`, "k"}, [3]string{acquirePath, `{}`, `"k"`}, true, true},
		"other key":        {[3]string{acquirePath, `{}`, "k"}, [3]string{acquirePath, `{}`, "K"}, false, true},
		"other lock":       {[3]string{acquirePath, `{}`, "k"}, [3]string{"/v1/namespaces/jobs/locks/weekly/acquire", `{}`, "k"}, false, false},
		"other namespace":  {[3]string{acquirePath, `{}`, "k"}, [3]string{"/v1/namespaces/other/locks/nightly/acquire", `{}`, "k"}, false, false},
		"other route":      {[3]string{acquirePath, `{}`, "k"}, [3]string{"/v1/namespaces/jobs/locks/nightly/force-release", `{"reason":"x"}`, "k"}, false, false},
		"encoded path":     {[3]string{slash, `{}`, "k"}, [3]string{"/v1/namespaces/jobs/locks/%61%2fb/acquire", `{}`, "k"}, true, true},
		"spaces":           {[3]string{acquirePath, `{}`, "k"}, [3]string{acquirePath, ` { } `, "k"}, true, true},
		"no body":          {[3]string{acquirePath, `{}`, "k"}, [3]string{acquirePath, ``, "k"}, true, true},
		"other order":      {[3]string{acquirePath, `{"ttl":"60s","owner":"a"}`, "k"}, [3]string{acquirePath, `{"owner":"\u0061","ttl":"1m"}`, "k"}, true, true},
		"other owner":      {[3]string{acquirePath, `{"owner":"a"}`, "k"}, [3]string{acquirePath, `{"owner":"b"}`, "k"}, true, false},
		"other wait":       {[3]string{acquirePath, `{}`, "k"}, [3]string{acquirePath, `{"wait":"1s"}`, "k"}, true, false},
		"lease":            {[3]string{"/v1/leases", `{}`, "k"}, [3]string{"/v1/leases", `{"namespace":"default"}`, "k"}, true, true},
		"lease with a TTL": {[3]string{"/v1/leases", `{}`, "k"}, [3]string{"/v1/leases", `{"ttl":"5s"}`, "k"}, true, false},
	} {
		a, b := ask(test.first[0], test.first[1], test.first[2]), ask(test.second[0], test.second[1], test.second[2])
		if scope, body := bytes.Equal(a.CanonicalHash, b.CanonicalHash), bytes.Equal(a.CanonicalBodyHash, b.CanonicalBodyHash); scope != test.scope || body != test.body {
			t.Errorf("%s: same scope %v, same body %v", name, scope, body)
		}
	}
}

// v0.1.0 stored a key under the hashes of the path and the body as the client sent them.
func TestKeyOfFormat1IsFound(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	n.ask("POST", acquirePath, `{}`, "Idempotency-Key", "k")
	const want = "09cd6143c7dbca74bee4b1b126645723 44136fa355b3678a1146ad16f7e8649e"
	if got := fmt.Sprintf("%x %x", svc.last().Key.Hash, svc.last().Key.BodyHash); got != want {
		t.Errorf("hashes %s, v0.1.0 has %s", got, want)
	}
}
