package webui

import (
	"strings"
	"testing"

	"lockd/api"
)

func TestPagesShowAMinimumHold(t *testing.T) {
	f := newFakeREST(t)
	path := "/ui/" + strings.TrimPrefix(lockPath(f.lock.LockName), "./")
	if page := pageAt(t, f, path); strings.Contains(strings.ToLower(page), "minimum hold") {
		t.Errorf("a holder without a hold has one:\n%s", page)
	}
	f.lock.Holders[0].HoldMillis = 5_400_000
	mustContain(t, pageAt(t, f, path), "<dt>Minimum hold</dt><dd>1h30m ")

	job := f.addJob("report", api.JobSucceeded, "26h")
	job.Holders, job.HoldersCount = f.lock.Holders, 1
	mustContain(t, pageAt(t, f, "/ui/jobs"), "minimum hold 1h30m<")

	f.lock.Mode, f.lock.Limit = api.Permit, 2
	mustContain(t, pageAt(t, f, path), "minimum hold 1h30m<")
}
