package httpapi

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
)

const jobsLocks = "/v1/namespaces/jobs/locks/"

func TestLockParamNamesTheLock(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	for _, name := range []string{"a", "-", "a/b", "/a//b", "a/../b", "a/acquire", "a b+c&d=e;f?g#h", "a%2Fb", "ä"} {
		n.ask("POST", jobsLocks+url.PathEscape(name)+"/acquire", "", "Idempotency-Key", "k").wantStatus(http.StatusOK)
		plainKey := svc.last().Key
		a := n.ask("POST", jobsLocks+"-/acquire?lock="+url.QueryEscape(name), "", "Idempotency-Key", "k")
		if a.status != http.StatusOK || a.object()["lock"] != name || svc.last().GetAcquire().Locks[0].Lock != name {
			t.Errorf("%q: %d %s", name, a.status, a.text)
		}
		if !proto.Equal(svc.last().Key, plainKey) {
			t.Errorf("%q: the two forms have different idempotency keys", name)
		}
	}
}

func TestWrongLockParams(t *testing.T) {
	n := start(t, new(fakeService))
	for _, path := range []string{"-?lock=", "-?lock=..", "-?lock=%00", "-?lock=a&lock=a", "a?lock=a", "a?lock=-"} {
		n.ask("GET", jobsLocks+path, "").wantInvalid("lock")
	}
	n.ask("GET", jobsLocks+"-?lock=a;b", "").wantInvalid("query")
	n.ask("GET", jobsLocks+"-?lock=a&other=1", "").wantInvalid("other")
	n.ask("GET", "/v1/namespaces/jobs/locks?lock=a", "").wantInvalid("lock")
}

// On every route, access rules apply to the name in the query and not to the placeholder.
func TestLockParamIsAuthorizedByName(t *testing.T) {
	named, namedToken := tokenFor(1, "named", "read:jobs/a/b", "lock:jobs/a/b", "force:jobs/a/b")
	dash, dashToken := tokenFor(2, "dash", "read:jobs/-", "lock:jobs/-", "force:jobs/-")
	n := start(t, &fakeService{policy: policyOf(namedToken, dashToken)})
	for _, rt := range n.server.allRoutes() {
		action, ok := strings.CutPrefix(rt.path, lockPathPattern)
		if !ok {
			continue
		}
		example := examples[rt.method+" "+rt.path]
		_, query, _ := strings.Cut(example.path, "?")
		path := jobsLocks + "-" + action + "?lock=a%2Fb&" + query
		n.ask(rt.method, path, example.body, bearer(named)...).wantStatus(http.StatusOK)
		if rt.needs != needsName {
			n.ask(rt.method, path, example.body, bearer(dash)...).wantStatus(http.StatusForbidden)
		}
	}
}

func TestLockParamIsAuditedByName(t *testing.T) {
	file := openAuditFile(t)
	n := start(t, new(fakeService), file.use)
	n.ask("POST", jobsLocks+"-/force-release?lock=a%2Fb", `{"reason":"stuck"}`).wantStatus(http.StatusOK)
	lines := file.lines()
	if len(lines) == 0 || lines[0]["target"] != "jobs/a/b" {
		t.Errorf("audit log: %v", lines)
	}
}

func TestErrorNamesAnExtraPathBeforeTheRoute(t *testing.T) {
	n := start(t, new(fakeService))
	for _, extra := range []string{"/v1", "/ui", "/ui/locks/jobs/a", "/lockd"} {
		for path, method := range map[string]string{"/v1/jobs": "GET", "/v1/namespaces/v1/locks/a%2Fb/acquire": "POST"} {
			a := n.ask(method, extra+path, "")
			a.wantProblem(http.StatusBadRequest, "invalid_request")
			if detail, _ := a.object()["detail"].(string); !strings.Contains(detail, `extra "`+extra+`"`) {
				t.Errorf("%s %s: %s", method, extra+path, a.text)
			}
		}
	}
	// Clients rely on not_found to detect the routes that a node lacks.
	for _, path := range []string{"/v1/newer", "/v1/newer/v1/route", jobsLocks + "a/v1/jobs"} {
		n.ask("GET", path, "").wantProblem(http.StatusNotFound, "not_found")
	}
}
