//go:build slow

package httpapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// jsonRoute is a route whose body is JSON, with a valid request.
type jsonRoute struct {
	*route
	example example
	schema  any
}

func forEachJSONRoute(t *testing.T, d *document, test func(*testing.T, jsonRoute)) {
	for _, rt := range everyRoute() {
		requestBody, _ := d.resolve(d.operation(t, rt)["requestBody"]).(map[string]any)
		content, _ := requestBody["content"].(map[string]any)
		if media, isJSON := content["application/json"].(map[string]any); isJSON {
			name := rt.method + " " + rt.path
			t.Run(name, func(t *testing.T) { test(t, jsonRoute{rt, examples[name], media["schema"]}) })
		}
	}
}

var detailPattern = regexp.MustCompile(`"detail":"(\\.|[^"])*"`)

// effectOf describes what a request does: its status, its errors, its commands and changes, and its audit line.
func effectOf(t *testing.T, rt *route, path, body string) string {
	svc := new(fakeService)
	if strings.HasPrefix(rt.path, "/v1/access") {
		svc.policy = adminPolicy()
	}
	n := prepare(t, svc)
	defer n.stop()
	a := n.call(rt.method, path, body)
	effect := fmt.Sprintf("%d %s %+v", a.status, detailPattern.FindAllString(a.text, -1), svc.asked)
	for _, line := range n.auditLines() {
		effect += fmt.Sprintf(" %#v", line["request"])
	}
	for _, cmd := range svc.sent() {
		if cmd.GetBatch() == nil { // a batch has random lease ids
			effect += fmt.Sprintf(" %q", canonicalCommand(cmd))
		}
	}
	return effect
}

// forEachMember calls visit for each member of a schema at any depth. with returns the JSON of base in which the member
// has another value.
func (d *document) forEachMember(
	schema any, path string, base any, wrap func(any) any,
	visit func(path string, schema map[string]any, with func(any) string),
) {
	s := d.resolve(schema).(map[string]any)
	for _, keyword := range []string{"allOf", "anyOf", "oneOf"} {
		parts, _ := s[keyword].([]any)
		for _, part := range parts {
			d.forEachMember(part, path, base, wrap, visit)
		}
	}
	if path != "" {
		visit(path, s, func(value any) string { return string(encodeMember(wrap(value))) })
	}
	if items, ok := s["items"]; ok {
		var first any
		if list, _ := base.([]any); len(list) > 0 {
			first = list[0]
		}
		d.forEachMember(items, path+"[0]", first, func(value any) any { return wrap([]any{value}) }, visit)
	}
	object, _ := base.(map[string]any)
	properties, _ := s["properties"].(map[string]any)
	for name, member := range properties {
		d.forEachMember(member, strings.TrimPrefix(path+"."+name, "."), object[name], func(value any) any {
			changed := make(map[string]any)
			maps.Copy(changed, object)
			changed[name] = value
			return wrap(changed)
		}, visit)
	}
}

func encodeMember(value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return text
}

// The document lists the members, so a new one is tested without a change here.
func TestEveryMemberAcceptsTheSpellingsOfTools(t *testing.T) {
	d := readDocument(t)
	forEachJSONRoute(t, d, func(t *testing.T, rt jsonRoute) {
		var base any
		if err := json.Unmarshal([]byte(cmp.Or(rt.example.body, "{}")), &base); err != nil {
			t.Fatal(err)
		}
		effect := func(body string) string { return effectOf(t, rt.route, rt.example.path, body) }
		visit := func(path string, schema map[string]any, with func(any) string) {
			wantSame := func(plain any, spellings ...any) {
				want := effect(with(plain))
				for _, spelling := range spellings {
					if got := effect(with(spelling)); got != want {
						t.Errorf("%s: got %s, but %s for %v", with(spelling), got, want, plain)
					}
				}
			}
			switch name := path[strings.LastIndex(path, ".")+1:]; {
			case schema["type"] == "integer":
				wantSame(3, "3", "3.0")
			case schema["type"] == "boolean":
				wantSame(true, "true", "True")
				wantSame(false, "false", "False")
			case name == "metadata":
				wantSame(nil, []any{}, map[string]any{})
			case name == "locks" || name == "grants": // without it, a request is for all locks of the lease
				if got := effect(with([]any{})); !strings.HasPrefix(got, "400 ") {
					t.Errorf("%s: got %s", with([]any{}), got)
				}
			case schema["type"] == "array" && strings.HasPrefix(effect(with(nil)), "2"):
				wantSame(nil, []any{}) // a generated client sends this for an optional list that is not set
			case name == "jwks": // without it, the node would fetch keys: see the tests of parseIssuer
			case schema["type"] == "object" && schema["properties"] == nil:
				wantSame(nil, map[string]any{})
			}
			if strings.HasSuffix(path, "token") {
				for _, token := range []any{0, "0", "0.0", "", " ", "None", "null", false, []any{}} {
					if got := effect(with(token)); !strings.Contains(got, "token must be a whole number") {
						t.Errorf("%s: got %s", with(token), got)
					}
				}
			}
		}
		d.forEachMember(rt.schema, "", base, func(body any) any { return body }, visit)
	})
}

func TestEveryRouteAcceptsTheSpellingsOfAnEmptyBody(t *testing.T) {
	for _, rt := range everyRoute() {
		if rt.method == http.MethodGet || !strings.HasPrefix(rt.path, "/v1/") {
			continue
		}
		path := examples[rt.method+" "+rt.path].path
		want := effectOf(t, rt, path, `{}`)
		for _, body := range []string{`[]`, " [\n]\r\n", "null\n"} {
			if got := effectOf(t, rt, path, body); got != want {
				t.Errorf("%s %s with %q: got %s, want %s", rt.method, rt.path, body, got, want)
			}
		}
	}
}

func TestSpellingsHaveTheRightValues(t *testing.T) {
	x := newContext()
	for body, want := range map[string]acquireRequest{
		`{"rank":"9007199254740991"}`:           {Rank: maxSafeInteger},
		`{"rank":"010"}`:                        {Rank: 10},
		`{"rank":"\u00310.0"}`:                  {Rank: 10},
		`{"resize":"TRUE","supersede":"False"}`: {Resize: true, Supersede: new(false)},
		`{"resize":"false","supersede":"True"}`: {Supersede: new(true)},
		`{"pool":[ ],"metadata":[ ]}`:           {},
	} {
		var got acquireRequest
		err := x.decodeBody(localRequest("POST", "/", body), maxBodyBytes, &got)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v", body, got, err)
		}
	}
}

func TestDoubtfulSpellingsAreRefused(t *testing.T) {
	svc := new(fakeService)
	n := prepare(t, svc)
	for member, values := range map[string][]string{
		"rank": {
			`""`, `"-1"`, `"+1"`, `" 1"`, `"1.5"`, `"1.000"`, `"1.0.0"`, `"1,000"`, `"1_000"`, `"1e3"`, `"0x10"`, `".0"`,
			`"9007199254740992"`, `"\"1\""`,
		},
		"supersede": {`""`, `"null"`, `"None"`, `"no"`, `"1"`, `1`, `0`, `[]`, `"\"true\""`},
		"metadata":  {`["a"]`, `[[]]`, `""`, `"[]"`},
		"pool":      {`[""]`, `[null]`, `""`, `"[]"`},
	} {
		for _, value := range values {
			n.call("POST", acquirePath, `{"`+member+`":`+value+`}`).wantInvalid(member)
		}
	}
	n.call("POST", multiRelease, `{"lease":"`+fakeLeaseSecret+`","locks":[]}`).wantInvalid("locks")
	n.call("POST", multiRelease, `[]`).wantInvalid("lease")
	n.call("POST", "/v1/namespaces/jobs/locks/a/release", `null`).wantInvalid("lease")
	if sent := svc.sent(); len(sent) > 0 {
		t.Errorf("the service was asked: %v", sent)
	}
}

func TestARetryMayUseAnotherSpelling(t *testing.T) {
	svc := new(fakeService)
	n := prepare(t, svc)
	for _, body := range []string{
		`{"mode":"permit","limit":3,"slots":true}`,
		`{"mode":"permit","limit":"3","slots":"True","pool":[],"metadata":[]}`,
		`{"mode":"permit","limit":"3","slots":"False"}`,
	} {
		n.call("POST", acquirePath, body, idempotencyHeader, "k").wantStatus(http.StatusOK)
	}
	hash := func(i int) []byte { return svc.sent()[i].GetKey().GetCanonicalBodyHash() }
	if !slices.Equal(hash(0), hash(1)) || slices.Equal(hash(0), hash(2)) {
		t.Errorf("the hashes are %x, %x and %x; only the first two must be equal", hash(0), hash(1), hash(2))
	}
}
