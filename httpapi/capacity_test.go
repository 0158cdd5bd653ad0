package httpapi

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"

	"lockd/api"
)

func (s *tellingService) DescribeCluster(ctx context.Context) (api.Cluster, error) {
	c, err := s.fakeService.DescribeCluster(ctx)
	c.LargestNamespaces = append(c.LargestNamespaces, api.NamespaceSize{Namespace: hiddenMark, Group: 1})
	for _, l := range hiddenLocks {
		c.OldestHolds = append(c.OldestHolds, api.OldestHold{LockName: l})
	}
	return c, err
}

func TestTenantsSeeFullTablesAndTheirOwnNamespaces(t *testing.T) {
	for rule, want := range map[string]string{
		"read":              "2 tables, 1 namespaces, 1 holds",
		"read:jobs":         "1 tables, 1 namespaces, 1 holds",
		"read:jobs/nightly": "1 tables, 0 namespaces, 1 holds",
		"read:other":        "1 tables, 0 namespaces, 0 holds",
		"operate":           "1 tables, 0 namespaces, 0 holds",
	} {
		secret, token := tokenFor(1, "caller", rule)
		n := start(t, &fakeService{policy: policyOf(token)})
		var c api.Cluster
		if err := json.Unmarshal([]byte(n.ask("GET", "/v1/cluster", "", bearer(secret)...).text), &c); err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprintf("%d tables, %d namespaces, %d holds",
			len(c.Tables), len(c.LargestNamespaces), len(c.OldestHolds))
		if got != want || c.Tables[0].State != api.TableFull {
			t.Errorf("%s sees %+v, want %s", rule, c, want)
		}
	}
}

func TestWaitUsageIsOneWhenNewWaitsNeedTheReserve(t *testing.T) {
	for _, mayOverlap := range []bool{false, true} {
		w := newWaitRoom(800)
		s := &Server{waitRoom: w}
		var leaves []func()
		for w.usedReserved == 0 {
			usage := s.WaitUsage()
			name := fmt.Sprint(len(leaves))
			request := waitRequest{target: waitTarget{"jobs", name}, id: waitID{key: name}, mayOverlap: mayOverlap}
			leave, _, ok := w.enter(request, 20)
			if !ok || (usage >= 1) != (w.usedReserved > 0) {
				t.Fatalf("at a usage of %v, a request enters: %v, in the reserve: %d", usage, ok, w.usedReserved)
			}
			leaves = append(leaves, leave)
		}
		for _, leave := range leaves {
			leave()
		}
		if s.WaitUsage() != 0 {
			t.Errorf("an empty room has a usage of %v", s.WaitUsage())
		}
	}
}
