//go:build browser

package e2e

import (
	"strconv"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

func TestWebPagesShowJobsOnAPhone(t *testing.T) {
	c := proc.StartCluster(t, proc.Options{NodeCount: 1})
	startJob(t, c, "--meta overdue_after=26h jobs/backup", "working").wantLine("working").finish(0)
	startJob(t, c, "--meta overdue_after=26h jobs/billing", "working; exit 3").wantLine("working").finish(3)
	startJob(t, c, "--meta overdue_after=1ms jobs/cleanup", "working").wantLine("working").finish(0)
	startJob(t, c, "tasks/4711", "working; exit 3").wantLine("working").finish(3)

	lockd(t, "acquire", "--addr", c.Nodes[0].URL, "--ttl", "1d", "--owner", "Ann: migration", "deploy/Production")

	tab := browser.OpenTab(t)
	tab.SetScreen(360, 700, "light")
	for _, page := range []struct{ path, text, jobs string }{
		{"", "Jobs in trouble", "jobs/billing,jobs/cleanup"},
		{"jobs", "2 of 3 monitored jobs in trouble", "jobs/billing,jobs/cleanup,jobs/backup,tasks/4711"},
		{"jobs?show=trouble", "In trouble", "jobs/billing,jobs/cleanup"},
		{"locks?search=LEAN", "overdue", "jobs/cleanup"},
		{"", "Ann: migration", "jobs/billing,jobs/cleanup"},
		{"locks?search=DEPLOY/prod", "lease for a day", ""},
		{"locks?search=ann:+MIG", "deploy/Production", ""},
		{"locks/deploy/Production", "End the freeze safely", ""},
		{"locks/jobs/billing", "Last run failed with status 3", ""},
	} {
		tab.Open(c.Nodes[0].URL + "/ui/" + page.path)
		tab.AwaitText(page.text)
		jobs := tab.Eval("String([...document.querySelectorAll('.jobs .lock')].map(e => e.textContent))")
		if jobs != page.jobs {
			t.Errorf("/ui/%s lists %q, want %q", page.path, jobs, page.jobs)
		}
		if tab.Eval("String(document.documentElement.scrollWidth > innerWidth)") != "false" {
			t.Errorf("/ui/%s is wider than the screen", page.path)
		}
	}
}

func TestJobTakesOneLineOnADesktop(t *testing.T) {
	url := serveSampleJobs(t, sampleJobs())
	tab := browser.OpenTab(t)
	tab.SetScreen(1280, 800, "light")
	tab.Open(url + "/ui/jobs")
	tab.AwaitText("monitored jobs in trouble")
	const lowRows = "[...document.querySelectorAll('.jobs tbody tr')].filter(row => row.offsetHeight < 36)"
	if got := tab.Eval("String(" + lowRows + ".length)"); got != "60" {
		t.Errorf("%s of 60 jobs take one line", got)
	}
	lineWidth := tab.Eval("document.querySelector('.timeline svg').getBoundingClientRect().width.toFixed()")
	if pixels, err := strconv.Atoi(lineWidth); err != nil || pixels < 280 {
		t.Errorf("a time line has %s pixels, want at least 280", lineWidth)
	}
	tab.SetScreen(360, 700, "dark")
	if tab.Eval("String(document.documentElement.scrollWidth > innerWidth)") != "false" {
		t.Error("the page is wider than a phone")
	}
}
