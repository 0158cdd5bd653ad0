package webui

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

// night returns a hold that began at 03:00 UTC on a day of December.
func night(day int, length time.Duration, h api.Hold) api.Hold {
	began := time.Date(2026, 12, day, 3, 0, 0, 0, time.UTC)
	h.Token, h.AcquiredAt, h.EndedAt = uint64(day), api.Time{Time: began}, api.Time{Time: began.Add(length)}
	return h
}

func fiveNights() []api.Hold {
	return []api.Hold{
		night(30, 2*time.Hour, api.Hold{Owner: "web-2", End: api.HoldReleased, ExitStatus: new(123), Reason: "late"}),
		night(29, 252*time.Second, api.Hold{Owner: "web-1", End: api.HoldReleased, ExitStatus: new(0)}),
		night(28, 5*time.Second, api.Hold{End: api.HoldExpired}),
		night(27, 190*time.Minute, api.Hold{Owner: "web-3", End: api.HoldForced, ForcedBy: "ops", Reason: "it hangs"}),
		night(26, -3*time.Second, api.Hold{Owner: "web-4", End: api.HoldReleased}),
	}
}

func TestLockPageShowsHistory(t *testing.T) {
	f := newFakeREST(t)
	f.history.Holds = fiveNights()
	f.history.LastSuccessAt = f.history.Holds[1].EndedAt
	html := pageAt(t, f, lockPage)
	mustBeInOrder(t, html, "1 succeeded", "1 failed", "1 expired", "1 taken away", "1 released",
		`<div class="outcome released"`, outcomeReleased.Mark, `<div class="outcome forced"`, outcomeForced.Mark,
		`<div class="outcome expired"`, outcomeExpired.Mark, `<div class="outcome succeeded"`, outcomeSucceeded.Mark,
		`<div class="outcome failed"`, outcomeFailed.Mark, `<table class="holds">`,
		"2026-12-30 03:00:00 UTC", "2026-12-30 05:00:00 UTC", "2 h 0 min", "web-2", "failed with status 123: late",
		"4 min 12 s", "succeeded", ">5 s<", "no owner", "expired", "3 h 10 min", "taken away by ops: it hangs",
		">0 ms<", "released", "first second is not recorded")
	for _, unwanted := range []string{"The last success", "style=", "<style"} { // the policy forbids inline styles
		if strings.Contains(html, unwanted) {
			t.Errorf("the page contains %q: %s", unwanted, html)
		}
	}
	f.history.Holds = f.history.Holds[:1]
	mustBeInOrder(t, pageAt(t, f, lockPage), "The last success", "2026-12-29 03:04:12 UTC", `<table class="holds">`)
}

func TestBarsGrowWithLength(t *testing.T) {
	for _, lengths := range [][]time.Duration{
		{-time.Hour, time.Second, time.Minute, 2 * time.Minute, 3 * time.Hour},
		{0, 400 * time.Millisecond, time.Second},
		{time.Second, time.Hour, 400 * 24 * time.Hour},
	} {
		var history api.LockHistory
		for _, length := range lengths {
			history.Holds = append(history.Holds, night(1, length, api.Hold{}))
		}
		panel, previous := newHistoryPanel(&history), 0
		for _, h := range panel.Holds {
			if h.BarHeight <= previous || h.BarTop+h.BarHeight != chartHeight {
				t.Errorf("%v: a bar of %d at %d follows one of %d", lengths, h.BarHeight, h.BarTop, previous)
			}
			previous = h.BarHeight
		}
		if previous != chartHeight || len(panel.Grid) == 0 || panel.Grid[len(panel.Grid)-1].Y < 0 {
			t.Errorf("%v: the longest bar has %d, and the grid is %v", lengths, previous, panel.Grid)
		}
	}
}

func TestHistoryShowsUsersTextAsText(t *testing.T) {
	const text = "\"><script>x</script>\u202e"
	f := newFakeREST(t)
	f.history.Holds = []api.Hold{{Owner: text, End: api.HoldForced, ForcedBy: text, Reason: text}, {End: text}}
	html := pageAt(t, f, lockPage)
	if strings.Count(html, "<script") != 1 || strings.Contains(html, "\u202e") {
		t.Errorf("the page has a stranger's markup: %s", html)
	}
	mustContain(t, html, "taken away by &#34;&gt;&lt;script&gt;x&lt;/script&gt;[U&#43;202E]: &#34;")
}

func TestLockPageWithoutHistory(t *testing.T) {
	f := newFakeREST(t)
	mustContain(t, pageAt(t, f, lockPage), "No hold of this lock is recorded.", "first second is not recorded")

	f.historyError = &api.Problem{Status: http.StatusServiceUnavailable, Detail: "no leader"}
	answer, html := visit(t, f, httptest.NewRequest("GET", lockPage, nil))
	mustContain(t, html, "The history cannot be read: no leader.", "Take it away safely", "got the lock")
	if answer.Code != http.StatusOK || strings.Contains(html, "No hold") {
		t.Errorf("status %d: %s", answer.Code, html)
	}
}

func TestEventShowsTheReportOfARelease(t *testing.T) {
	for want, e := range map[string]api.Event{
		"failed with status 3: no disk": {Type: "released", ExitStatus: new(3), Reason: "no disk"},
		"succeeded":                     {Type: "released", ExitStatus: new(0)},
		"it hangs":                      {Type: "forced", Reason: "it hangs"},
	} {
		if got := (&event{e}).Detail(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestSearchFindsAFreeLockByItsName(t *testing.T) {
	const listed, linked, absent = "listed", "linked", "absent"
	unavailable := &api.Problem{Status: http.StatusServiceUnavailable}
	for _, tt := range []struct {
		namespace, query string
		holds            []api.Hold
		refusal          *api.Problem
		want             string
	}{
		{"jobs", "search=jobs/nightly", fiveNights(), nil, listed},
		{"jobs", "search=" + url.QueryEscape(" jobs/nightly\t"), fiveNights(), nil, listed},
		{"default", "search=nightly", fiveNights(), nil, listed},
		{"jobs", "search=jobs/nightly", nil, nil, linked},
		{"jobs", "search=jobs/nightly", nil, unavailable, linked},
		{"jobs", "search=jobs/nightly", nil, &api.Problem{Status: http.StatusForbidden}, absent},
		{"jobs", "search=jobs/nightly&show=held", fiveNights(), nil, absent},
		{"jobs", "search=jobs/nightly&after=x", fiveNights(), nil, absent},
	} {
		f := newFakeREST(t)
		f.lock = api.LockState{LockName: api.LockName{Namespace: tt.namespace, Lock: "nightly"}}
		f.history.Holds, f.historyError = tt.holds, tt.refusal
		rest := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/locks") {
				f.write(w, api.ListPage{})
				return
			}
			f.ServeHTTP(w, r)
		})
		answer, html := visit(t, rest, httptest.NewRequest("GET", "/ui/locks?"+tt.query, nil))
		got := absent
		if strings.Contains(html, `href="`+lockPath(f.lock.LockName)+`"`) {
			got = linked
			if strings.Contains(html, ">Free<") {
				got = listed
			}
		}
		if answer.Code != http.StatusOK || got != tt.want {
			t.Errorf("%s: status %d, and the lock is %s, not %s", tt.query, answer.Code, got, tt.want)
		}
	}
}

func TestSearchListsAHeldLockOnce(t *testing.T) {
	f := newFakeREST(t)
	f.history.Holds = fiveNights()
	if html := pageAt(t, f, "/ui/locks?search=jobs/nightly"); strings.Count(html, `href="./locks/jobs/nightly"`) != 1 {
		t.Error(html)
	}
}
