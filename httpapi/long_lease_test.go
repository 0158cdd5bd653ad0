package httpapi_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"

	"lockd/client/lockdtest"
)

func sendTo(t *testing.T, n *lockdtest.Node, method, path, body, key string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+n.Addr()+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Close = true
	if key != "" {
		r.Header.Set("Idempotency-Key", key)
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func memberOf(t *testing.T, name, response string) string {
	t.Helper()
	match := regexp.MustCompile(`"` + name + `":"?([^",}]*)`).FindStringSubmatch(response)
	if match == nil {
		t.Fatalf("no %s in %s", name, response)
	}
	return match[1]
}

// pathsThatPermitWork returns the paths whose successful POST has an expires_in_ms in the OpenAPI document.
func pathsThatPermitWork(t *testing.T) (paths []string) {
	text, err := os.ReadFile("../api/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var spec struct {
		Paths map[string]struct {
			Post struct{ Responses map[string]any }
		}
		Components map[string]map[string]any
	}
	if err := yaml.Unmarshal(text, &spec); err != nil {
		t.Fatal(err)
	}
	reference := regexp.MustCompile(`#/components/(\w+)/(\w+)`)
	var hasExpiry func(any) bool
	hasExpiry = func(part any) bool {
		printed := fmt.Sprint(part)
		for _, match := range reference.FindAllStringSubmatch(printed, -1) {
			if hasExpiry(spec.Components[match[1]][match[2]]) {
				return true
			}
		}
		return strings.Contains(printed, "expires_in_ms:")
	}
	for path, item := range spec.Paths {
		if hasExpiry(item.Post.Responses["200"]) || hasExpiry(item.Post.Responses["201"]) {
			paths = append(paths, path)
		}
	}
	return paths
}

func TestR26EveryRoutePermitsALongLeaseAnHour(t *testing.T) {
	n := lockdtest.Start(t)
	const lock = "/v1/namespaces/{namespace}/locks/{lock}"
	bodies := map[string]string{
		"/v1/leases":                   `{"ttl":"90d"}`,
		"/v1/leases/{lease}/keepalive": `{"ttl":"90d"}`,
		"/v1/leases/keepalive":         `{"leases":["{lease}"]}`,
		lock + "/acquire":              `{"ttl":"90d","mode":"shared"}`,
		lock + "/keepalive":            `{"ttl":"90d","lease":"{lease}"}`,
		"/v1/multilock/acquire":        `{"ttl":"90d","locks":[{"namespace":"a","lock":"m"}]}`,
		"/v1/multilock/keepalive":      `{"ttl":"90d","lease":"{lease}"}`,
		"/v1/batch":                    `{"ttl":"90d","operations":[{"op":"acquire","namespace":"a","lock":"b"}]}`,
	}
	grant := sendTo(t, n, "POST", "/v1/namespaces/a/locks/x/acquire", `{"ttl":"1d12h","mode":"shared"}`, "")
	fill := strings.NewReplacer("{namespace}", "a", "{lock}", "x", "{lease}", memberOf(t, "lease", grant)).Replace
	paths := pathsThatPermitWork(t)
	if len(paths) != len(bodies) {
		t.Fatalf("each of these paths needs a request: %q", paths)
	}
	for i, route := range paths {
		path, body := fill(route), fill(bodies[route])
		keys := []string{""}
		if strings.HasSuffix(path, "/acquire") || path == "/v1/leases" {
			key := fmt.Sprint("a-key-for-the-replay-", i)
			keys = []string{key, key}
		}
		for _, key := range keys {
			if got := memberOf(t, "expires_in_ms", sendTo(t, n, "POST", path, body, key)); got != "3600000" {
				t.Errorf("%s permits work for %s ms", route, got)
			}
		}
		if !strings.Contains(body, `"ttl"`) {
			continue
		}
		for _, ttl := range []string{"336h", "86401s", "1209600000ms", "90d1ms", "0d"} {
			refusal := sendTo(t, n, "POST", path, strings.Replace(body, "90d", ttl, 1), "")
			if memberOf(t, "status", refusal) != "400" || !strings.Contains(refusal, "the unit d") {
				t.Errorf("%s with %s: %s", route, ttl, refusal)
			}
		}
	}
}

func TestOnlyForceShortensALongLease(t *testing.T) {
	n := lockdtest.Start(t)
	const locks = "/v1/namespaces/a/locks/"
	post := func(path, body string) string { return sendTo(t, n, "POST", path, body, "") }
	wantHours := func(member, response string, want time.Duration) {
		t.Helper()
		millis, err := strconv.ParseInt(memberOf(t, member, response), 10, 64)
		if err != nil || (time.Duration(millis)*time.Millisecond).Round(time.Hour) != want*time.Hour {
			t.Errorf("want %d hours as %s: %s", want, member, response)
		}
	}
	long := "/v1/leases/" + memberOf(t, "lease", post(locks+"x/acquire", `{"ttl":"90d"}`))
	ordinary := "/v1/leases/" + memberOf(t, "lease", post(locks+"y/acquire", `{"ttl":"1d"}`))
	for path, body := range map[string]string{long: `{"ttl":"1d"}`, ordinary: `{"ttl":"2d"}`} {
		if refusal := post(path+"/keepalive", body); memberOf(t, "field", refusal) != "ttl" {
			t.Error(refusal)
		}
	}
	wantHours("expires_in_ms", post(long+"/keepalive", `{"ttl":"2d"}`), 1)
	wantHours("expires_in_ms", sendTo(t, n, "GET", long, "", ""), 90*24)
	wantHours("expires_in_ms", post(locks+"x/acquire", `{}`), 90*24)
	post(locks+"x/force-release", `{"reason":"urgent","lock_delay":"1h"}`)
	wantHours("closed_for_ms", post(locks+"x/acquire", `{}`), 1)
}
