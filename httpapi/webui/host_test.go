package webui

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

const hostPage = "/ui/leases/-?host=host-3"

func TestHostPage(t *testing.T) {
	f := newLeaseREST(t)
	for _, path := range []string{"/ui/leases/a1", "/ui/locks?search=host&leases_after=a0"} {
		_, html := visit(t, f, httptest.NewRequest("GET", path, nil))
		mustContain(t, html, `href="./leases/-?host=host-3"`)
	}
	_, html := visit(t, f, httptest.NewRequest("GET", hostPage, nil))
	mustContain(t, html, "1 lease with 1 lock and 1 wait", `name="leases" value="a1"`, "./&lt;deploy&gt;", "data-still")
	_, html = visit(t, f, httptest.NewRequest("GET", "/ui/leases/-?host=%3Cdeploy%3E", nil))
	if mustContain(t, html, "has no leases", "1 lease of similar owners"); strings.Contains(html, "<deploy>") {
		t.Errorf("the page has a stranger's markup: %s", html)
	}
	if response, _ := visit(t, f, httptest.NewRequest("GET", "/ui/leases/-?host=+", nil)); response.Code != 400 {
		t.Errorf("status %d without a host", response.Code)
	}
}

func TestHostForm(t *testing.T) {
	now, earlier := fmt.Sprint("&shown_at=", time.Now().Add(time.Hour).UnixMilli()), "&shown_at=1"
	forbidden := &api.Problem{Status: http.StatusForbidden, Detail: "needs <force>"}
	for _, tt := range []struct {
		form     string
		endError *api.Problem
		status   int
		text     string
		ended    int
	}{
		{"leases=a1&reason=x" + earlier, nil, 200, `Ended 1 lease. Others can have 1 lock within <span`, 1},
		{"leases=a1&reason=x&at_once=yes" + now, nil, 200, "Others can have 1 lock now", 1},
		{"leases=a1&reason=x&at_once=yes" + earlier, nil, 409, "seems to be alive", 0},
		{"leases=b1&reason=x" + now, nil, 200, "1 lease had already ended", 0},
		{"leases=a1&reason=x" + now, forbidden, 403, "Not ended: <bdi>needs &lt;force&gt;", 0},
		{"leases=a1" + now, nil, 400, "no reason", 0},
		{"reason=x" + now, nil, 400, "malformed", 0},
		{"leases=a1&reason=x", nil, 400, "malformed", 0},
	} {
		f := newLeaseREST(t)
		f.endError = tt.endError
		response, html := visit(t, f, httptest.NewRequest("POST", hostPage, strings.NewReader(tt.form)))
		if mustContain(t, html, tt.text); response.Code != tt.status || len(f.forced) != tt.ended {
			t.Errorf("%s: status %d, sent %+v", tt.form, response.Code, f.forced)
		}
	}
}

func TestOpenAClosedLock(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*api.LockState)
		status int
	}{
		{"as shown", func(*api.LockState) {}, http.StatusOK},
		{"closed after a later holder", func(l *api.LockState) { l.LastToken++ }, http.StatusConflict},
		{"open", func(l *api.LockState) { l.ClosedForMillis = 0 }, http.StatusConflict},
		{"held", func(l *api.LockState) { l.Held = true }, http.StatusConflict},
	} {
		f := newFakeREST(t)
		f.lock = api.LockState{LockName: f.lock.LockName, ClosedForMillis: 9000, LastToken: 3}
		_, html := visit(t, f, httptest.NewRequest("GET", lockPage, nil))
		mustContain(t, html, "Open it at once", `name="closed_after" value="3"`)
		tt.change(&f.lock)
		response, _ := visit(t, f, take(url.Values{"closed_after": {"3"}, "reason": {"off"}}))
		if response.Code != tt.status || (len(f.forced) == 1) != (tt.status == http.StatusOK) {
			t.Errorf("%s: status %d, sent %+v", tt.name, response.Code, f.forced)
		}
	}
}
