package webui

import (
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
