package httpapi

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"lockd/api"
)

// bodies has types of request bodies with the names of its members.
var bodies = []struct {
	name    string
	make    func() any
	limit   int
	members []string
}{
	{"acquire", func() any { return new(acquireRequest) }, maxBodyBytes, []string{
		"lease", "ttl", "owner", "wait", "metadata", "mode", "permits", "limit", "resize", "supersede", "slots", "pool",
		"rank", "hold",
	}},
	{"release", func() any { return new(releaseRequest) }, maxBodyBytes, []string{
		"lease", "token", "lock_delay", "exit_status", "reason",
	}},
	{"verify", func() any { return new(verifyRequest) }, maxBodyBytes, []string{"token", "holders_after"}},
	{"force-release", func() any { return new(forceReleaseRequest) }, maxBodyBytes, []string{"reason", "token", "lock_delay"}},
	{"lease", func() any { return new(createLeaseRequest) }, maxBodyBytes, []string{"namespace", "owner", "ttl", "lock_delay", "metadata"}},
	{"keepalive", func() any { return new(changeTTLRequest) }, maxBodyBytes, []string{"ttl"}},
	{"batch keepalive", func() any { return new(keepaliveRequest) }, maxLongBodyBytes, []string{"leases"}},
	{"multi-lock acquire", func() any { return new(multilockAcquireRequest) }, maxLongBodyBytes, []string{
		"locks", "lease", "ttl", "owner", "wait", "metadata", "any", "hold",
	}},
	{"multi-lock release", func() any { return new(multilockReleaseRequest) }, maxLongBodyBytes, []string{
		"locks", "lease", "lock_delay", "exit_status", "reason",
	}},
	{"none", func() any { return new(noBody) }, maxBodyBytes, nil},
}

// FuzzBody decodes arbitrary bytes as each of these types. Accepted bytes must be one
// strict JSON object according to another decoder, with known members only and no control
// characters. Each refusal must have a reason. Each input also goes to one of all the routes that take a body.
func FuzzBody(f *testing.F) {
	routes := routesWithBodies(f)
	for i, r := range routes {
		for _, seed := range []string{r.body, `{"unknown":1}`, r.body + r.body + "{"} {
			f.Add(uint8(i), []byte(seed))
		}
	}
	for i := range bodies {
		for _, seed := range []string{
			``, `{}`, `{"lease":"` + fakeLeaseSecret + `","token":42}`, `{"ttl":"30s","wait":"1m","owner":"\u00e4","mode":"permit","permits":2,"limit":3,"metadata":{"a":"b"}}`,
			`{"leases":["a","b"]}`, `{"locks":[{"namespace":"jobs","lock":"a/b","token":1},{"namespace":"jobs","lock":"b","mode":"shared"}],"lease":"x"}`,
			`{"namespace":"jobs","lock_delay":"5s"}`, `{"reason":"stuck","token":9007199254740991}`, `{"mode":"permit","limit":3,"resize":true}`, `{"add":4}`, `{"node":"n2"}`, `{"ttl":30}`, `{"a":`, "\xff",
			`[]`, `null`, `{"token":"42"}`, `{"mode":"permit","limit":"3","slots":"True","pool":[],"metadata":[]}`,
			"{\"reason\":\"\x93\",\"token\":9}", `{"reason":"\ud800","exit_status":"\ud800"}`,
			`{"rank":1}`, `{"holders_after":1}`, `{"any":true}`, `{"locks":[{"slots":true}]}`,
			`{"exit_status":[true]}`, `{"exit_status":"0\n"}`, `{"exit_status":1e999}`, `{"pool":["a\n"]}`,
		} {
			f.Add(uint8(i), []byte(seed))
		}
	}
	x := newContext()
	f.Fuzz(func(t *testing.T, kind uint8, body []byte) {
		routes[int(kind)%len(routes)].checkBody(t, body)
		b := bodies[int(kind)%len(bodies)]
		req := b.make()
		err := x.decodeBody(httptest.NewRequest("POST", "/", bytes.NewReader(body)), b.limit, req)
		if err != nil {
			if !matchesType[*api.InvalidError](err) && !matchesType[*tooLargeError](err) || err.Error() == "" {
				t.Errorf("%s: refused with %#v", b.name, err)
			}
			return
		}
		if len(body) > b.limit {
			t.Errorf("%s: accepted %d bytes", b.name, len(body))
		}
		body = bytes.TrimLeft(body, byteOrderMark)
		var list []any
		if len(body) == 0 || json.Unmarshal(body, &list) == nil && len(list) == 0 {
			return
		}
		var raw map[string]jsontext.Value
		err = json.Unmarshal(body, &raw)
		// A holder's report is repaired, because a refusal would leave its lock held.
		r, hasReport := req.(reporter)
		syntax, isSyntax := errors.AsType[*jsontext.SyntacticError](err)
		if hasReport && isSyntax && syntax.JSONPointer == "/reason" {
			raw = nil
			err = json.Unmarshal(body, &raw, jsontext.AllowInvalidUTF8(true))
		}
		if err != nil {
			t.Errorf("%s: accepted %q: %v", b.name, body, err)
		}
		if hasReport {
			if reason := r.ending().GetReason(); !utf8.ValidString(reason) || !isTame(reason) {
				t.Errorf("%s: %q has the reason %q", b.name, body, reason)
			}
			delete(raw, "reason")
			delete(raw, "exit_status")
		}
		members := make(map[string]any)
		for name, text := range raw {
			var value any
			err := json.Unmarshal(text, &value, jsontext.AllowInvalidUTF8(true))
			if err != nil || !slices.Contains(b.members, name) || !isTameMember(name, value) {
				t.Errorf("%s: accepted %q", b.name, body)
			}
			members[name] = value
		}
		if req, ok := req.(*acquireRequest); ok {
			owner, _ := members["owner"].(string)
			ttl := time.Duration(req.TTL)
			hasBadOwner := string(req.Owner) != owner || len(owner) > maxOwnerBytes
			hasBadTTL := ttl != 0 && (ttl < minLeaseTTL || ttl > api.MaxLongTTL)
			if hasBadOwner || hasBadTTL || len(req.Metadata) != len(asObject(members["metadata"])) {
				t.Errorf("%q was read as %+v", body, req)
			}
		}
	})
}

// asObject removes members that are null, because they count as absent.
func asObject(value any) map[string]any {
	object, _ := value.(map[string]any)
	maps.DeleteFunc(object, func(_ string, member any) bool { return member == nil })
	return object
}

func isTameMember(name string, value any) bool {
	if _, isBool := value.(bool); isBool {
		return slices.Contains([]string{"resize", "supersede", "slots", "any"}, name)
	}
	return isTame(name) && isTame(value)
}

// isTame reports whether a value has no control characters at any depth, and booleans only where the API has them.
func isTame(value any) bool {
	switch value := value.(type) {
	case nil:
		return true
	case string:
		return !strings.ContainsFunc(value, unicode.IsControl)
	case float64:
		return true
	case []any:
		return !slices.ContainsFunc(value, func(v any) bool { return !isTame(v) })
	case map[string]any:
		for name, v := range value {
			if !isTameMember(name, v) {
				return false
			}
		}
		return true
	}
	return false
}

// FuzzReturnedGrant sends arbitrary bytes to the release of a lock. Whatever is accepted as a grant must keep its lease
// and its token: without the token, an old grant would release a later one.
func FuzzReturnedGrant(f *testing.F) {
	const start = `{"lease":"a.b","lease_id":"a",`
	f.Add([]byte(start + `"namespace":"jobs","lock":"nightly","token":1,"ttl":"30s","later":[]}`))
	f.Add([]byte(start + `"grants":[{"namespace":"jobs","lock":"nightly","token":"1"}],"lock_delay":"1s"}`))
	f.Add([]byte(start + `"reason":"\ud800","exit_status":"\ud800","token":1}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		x := new(requestContext)
		x.namespace, x.pathVars[1] = "jobs", "nightly"
		x.body.Write(body)
		req, err := x.decodeRequestOrGrant(releaseOfGrant)
		if err != nil {
			if !matchesType[*api.InvalidError](err) && !matchesType[*tooLargeError](err) {
				t.Errorf("%q was refused with %#v", body, err)
			}
			return
		}
		var members struct {
			LeaseID *string `json:"lease_id"`
		}
		isGrant := json.Unmarshal(body, &members, jsontext.AllowInvalidUTF8(true)) == nil && members.LeaseID != nil
		if isGrant && (req.Token == 0 || req.Lease == nil || !strings.HasPrefix(string(*req.Lease), *members.LeaseID)) {
			t.Errorf("%q was read as %+v", body, req)
		}
	})
}

// FuzzLockName puts arbitrary bytes into the place of the lock name in a path. An
// accepted name must follow the rules, and its usual encoding must name the same lock.
func FuzzLockName(f *testing.F) {
	for _, seed := range []string{"nightly", "a%2Fb", ".", "..", "%2e%2e", "", "%", "%zz", "a+b", "%C3%A4", "%ff", "%00", "a;b", "a?b", "a#b", "a//b", strings.Repeat("x", 513)} {
		f.Add(seed)
	}
	server := New(Config{}, new(fakeService))
	name := func(segment string) (string, error) {
		u, err := url.ParseRequestURI("/v1/namespaces/jobs/locks/" + segment)
		if err != nil {
			return "", err // net/http refuses such a path
		}
		x := new(requestContext)
		x.matchedRoute, x.pathVars = server.findRoute(&http.Request{Method: "GET", URL: u})
		if x.matchedRoute.path != lockPathPattern {
			return "", errNoRoute
		}
		rt := *x.matchedRoute
		rt.handler = func(*requestContext, *http.Request) error { return nil }
		return x.pathVars[1], rt.checkPathAndHandle(x, nil)
	}
	f.Fuzz(func(t *testing.T, segment string) {
		lock, err := name(segment)
		if err != nil {
			return
		}
		if len(lock) < 1 || len(lock) > 512 || lock == "." || lock == ".." || !utf8.ValidString(lock) || strings.ContainsFunc(lock, unicode.IsControl) {
			t.Errorf("%q is accepted as the lock %q", segment, lock)
		}
		if again, err := name(url.PathEscape(lock)); err != nil || again != lock {
			t.Errorf("the lock %q is encoded as another one: %q, %v", lock, again, err)
		}
	})
}

// FuzzKey parses arbitrary bytes as an Idempotency-Key.
func FuzzKey(f *testing.F) {
	for _, seed := range []string{"abc", `"abc"`, `"a\"b"`, `"`, ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		key, ok := parseIdempotencyKey(value)
		if !ok {
			return
		}
		if len(key) < 1 || len(key) > maxIdempotencyKeyBytes || !isPrintable(key) {
			t.Errorf("%q is accepted as %q", value, key)
		}
		quoted := `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(key) + `"`
		if again, ok := parseIdempotencyKey(quoted); !ok || again != key {
			t.Errorf("%q quoted is %q, %v", key, again, ok)
		}
	})
}

// FuzzLease checks that arbitrary bytes are not accepted as the secret of a lease, unless
// leaseProofs generates the same secret.
func FuzzLease(f *testing.F) {
	for _, seed := range []string{fakeLeaseSecret, fakeID.String(), "", "."} {
		f.Add(seed)
	}
	p := newLeaseProofs(fakeLeaseKeys)
	f.Fuzz(func(t *testing.T, text string) {
		id, err := p.verifySecret(text)
		if err == nil && text != p.leaseSecret(id) {
			t.Errorf("%q is accepted for %v", text, id)
		}
		if err != nil && !errors.Is(err, errNoSuchLease) && err != errOnlyLeaseID && err != errNewerLeaseKey {
			t.Error(err)
		}
	})
}
