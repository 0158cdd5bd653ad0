package webui

import (
	"strings"
	"testing"
	"time"

	"lockd/api"
)

func TestAClosedClusterIsNotHealthy(t *testing.T) {
	until := api.Time{Time: time.Date(2026, 12, 24, 4, 0, 0, 0, time.FixedZone("", 3600))}
	const end = " until about 2026-12-24 03:00:00 UTC."
	for closure, want := range map[api.Closure]string{
		{Until: until}: "Cluster closed</strong> <span>After a restore, no lock is granted" + end,

		{Group: 5, Until: until}: "partly closed</strong> <span>After a reset, no lock is granted in group 5" + end,

		{Group: 5, Until: until, Waiting: true}: end + " That time starts only when",
	} {
		f := newFakeREST(t)
		f.cluster.Closures = []api.Closure{closure}
		for _, path := range []string{"/ui/", "/ui/cluster"} {
			mustContain(t, pageAt(t, f, path), want)
		}
		f.cluster.Groups[0].Leader = ""
		mustContain(t, pageAt(t, f, "/ui/"), "Cluster unhealthy", end)
	}
}

func TestNoLockIsFreeDuringThePauseOfARestore(t *testing.T) {
	f := newFakeREST(t)
	f.lock.Held, f.lock.Holders, f.lock.HoldersCount = false, nil, 0
	f.lock.Queue, f.lock.QueueLength, f.lock.ClosedForMillis = nil, 0, 0
	path := "/ui/" + strings.TrimPrefix(lockPath(f.lock.LockName), "./")
	mustContain(t, pageAt(t, f, path), "Nobody holds this lock")

	f.cluster.Closures = []api.Closure{{ClosedForMillis: 60_000}}
	page := pageAt(t, f, path)
	mustContain(t, page, "Closed after a restore", "After a restore, no lock is granted until")
	if strings.Contains(page, "Nobody holds this lock") || strings.Contains(page, "is free") {
		t.Errorf("the page calls the lock free:\n%s", page)
	}
}
