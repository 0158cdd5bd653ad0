package webui

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

func runEndedAt(end time.Time, status int) api.Hold {
	return api.Hold{
		AcquiredAt: api.Time{Time: end.Add(-4 * time.Minute)}, EndedAt: api.Time{Time: end},
		End: api.HoldReleased, ExitStatus: &status,
	}
}

// With a limit of 10h, a time line has 70 hours, so each 7 hours are 10 percent.
func TestTimeline(t *testing.T) {
	now := time.Now()
	ago := func(hours time.Duration) api.Time { return api.Time{Time: now.Add(-hours * time.Hour)} }
	run := func(hours time.Duration, status int) api.Hold { return runEndedAt(ago(hours).Time, status) }
	freeze := api.Hold{AcquiredAt: ago(21), EndedAt: ago(7), End: api.HoldExpired, NoRun: true}
	for name, tt := range map[string]struct {
		job   api.Job
		holds []api.Hold
		want  string
	}{
		"a skipped run": {
			api.Job{LastSuccessAt: ago(7)}, []api.Hold{run(7, 0), run(21, 0)},
			"known from 70: late 84-90 succeeded 88-90 succeeded 68-70",
		},
		"overdue": {
			api.Job{LastSuccessAt: ago(35)}, []api.Hold{run(35, 0)}, "known from 50: late 64-100 succeeded 48-50",
		},
		"stopped before the line begins": {
			api.Job{LastSuccessAt: ago(700)}, []api.Hold{run(700, 0)}, "known from 0: late 0-100",
		},
		"a failure covers a success": {
			api.Job{LastSuccessAt: ago(0)}, []api.Hold{run(0, 0), run(1, 3)},
			"known from 98: succeeded 98-100 failed 97-99",
		},
		"a freeze is no run": {api.Job{}, []api.Hold{freeze}, "known from 70: freeze 70-90"},
		"the success is forgotten": {
			api.Job{LastSuccessAt: ago(56)}, []api.Hold{run(7, 3)},
			"known from 90: late 34-100 succeeded 18-20 failed 88-90",
		},
		"only the list is known": {api.Job{LastRun: new(run(7, 3))}, nil, "known from 90: failed 88-90"},
		"nothing is known":       {api.Job{}, nil, "known from 100:"},
		"a first run hangs": {
			api.Job{Holders: []api.Holder{{AcquiredAt: ago(14)}}}, nil, "known from 80: held 80-100",
		},
		"a clock is ahead": {
			api.Job{LastSuccessAt: ago(-5)}, []api.Hold{run(-5, 0)}, "known from 100: succeeded 98-100",
		},
	} {
		tt.job.OverdueAfter = "10h"
		line := newTimeline(&tt.job, tt.holds, nil, now)
		got := fmt.Sprintf("known from %.0f:", line.KnownFrom)
		for _, m := range line.Marks {
			got += fmt.Sprintf(" %s %.0f-%.0f", m.Class, m.X, m.X+m.Width)
		}
		if got != tt.want || line.Span != "70h" || line.LimitX != 85.7 || strings.Contains(line.InWords, "expired") {
			t.Errorf("%s: got %q, want %q, in %+v", name, got, tt.want, line)
		}
	}
	for limit, want := range map[string]string{"": "7h4m", "soon": "7h4m", "1ns": "1s", "2000000h": "36500d"} {
		if got := newTimeline(&api.Job{OverdueAfter: limit}, []api.Hold{run(7, 0)}, nil, now).Span; got != want {
			t.Errorf("with the limit %q, the line has %s, want %s", limit, got, want)
		}
	}
}

func TestPagesDrawTheHistoryOfAJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the ages are exact to the minute
		f := newFakeREST(t)
		f.addJob("nightly", api.JobOverdue, "26h").Namespace = "jobs"
		now := time.Now()
		freeze := api.Hold{EndedAt: api.Time{Time: now}, End: api.HoldForced, NoRun: true}
		f.history.Holds = []api.Hold{freeze, runEndedAt(now.Add(-30*time.Hour), 0), runEndedAt(now.Add(-54*time.Hour), 1)}
		for _, path := range []string{"/ui/", "/ui/jobs", "/ui/locks?search=night", lockPage} {
			mustContain(t, pageAt(t, f, path), "Newest first: succeeded 30h ago, failed 54h ago.", "held without a run")
		}
		mustContain(t, pageAt(t, f, lockPage), "1 without a run", "no run; taken away")
		mustLack(t, pageAt(t, f, lockPage), "outcome forced")

		f.historyError = &api.Problem{Status: http.StatusServiceUnavailable, Detail: "no leader"}
		mustContain(t, pageAt(t, f, "/ui/jobs"), "Earlier runs cannot be read: no leader.", `class="unknown" x2="100%"`)
	})
}

func TestSlowHistoriesDoNotHoldUpTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeREST(t)
		for i := range 60 {
			f.addJob(fmt.Sprint(i), api.JobSucceeded, "1h")
		}
		began := time.Now()
		_, page := visit(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/history") {
				<-r.Context().Done()
				return
			}
			f.ServeHTTP(w, r)
		}), httptest.NewRequest("GET", "/ui/jobs", nil))
		mustContain(t, page, "60 monitored jobs", "the history has not responded in time")
		if took := time.Since(began); took != maxHistoryReadTime {
			t.Errorf("the page took %v", took)
		}
	})
}
