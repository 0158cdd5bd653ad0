package httpapi

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

// activityOf returns a Config.Activity that fails when the service does.
func activityOf(svc Service) func(context.Context) (api.Activity, error) {
	return func(ctx context.Context) (api.Activity, error) {
		_, err := svc.DescribeCluster(ctx)
		now := api.Time{Time: time.Now()}
		sample := api.ActivitySample{
			At: now, HeldLocks: 4711, MissingGroups: []uint64{2}, GrantsPerSecond: new(1.5), LatencyP99Millis: new(0.25),
		}
		return api.Activity{
			Current: sample, History: []api.ActivitySample{{At: now}, sample},
			Nodes: []api.NodeStorage{{Name: "n1", DiskBytes: 9, DiskFreeBytes: 1, LastBackupAt: now}, {Name: "n2"}},
		}, err
	}
}

func TestOnlyReadersOfAllLocksSeeTheTotals(t *testing.T) {
	all, allToken := tokenFor(1, "ops", "read")
	some, someToken := tokenFor(2, "tenant", "read:jobs")
	n := start(t, &fakeService{policy: policyOf(allToken, someToken)})
	refusal := n.ask("GET", "/v1/cluster/activity", "", bearer(some)...).wantProblem(http.StatusForbidden, "forbidden")
	if refusal["needs"] != "read" {
		t.Errorf("the refusal is %v", refusal)
	}
	for token, want := range map[string]bool{all: true, some: false} {
		a := n.ask("GET", "/ui/", "", bearer(token)...)
		if a.status != http.StatusOK || strings.Contains(a.text, "4,711") != want {
			t.Errorf("status %d, want totals %v: %s", a.status, want, a.text)
		}
	}
}
