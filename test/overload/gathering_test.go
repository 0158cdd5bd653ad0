//go:build soak

package overload

import (
	"context"
	"net/http"
	"os"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/cgroup"
	"lockd/internal/testing/offer"
	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

// Nobody chooses the leaders here. They gather, and spread by themselves when their node reaches its cgroup's limit.
func TestLeadersSpreadUnderLoad(t *testing.T) {
	const cores, openPairs = 0.25, 512
	s := &scene{cluster: startCluster(t)}
	cgroup.Prefer(t, os.Getpid())
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // only guards against hanging
	t.Cleanup(cancel)
	s.load = offer.New(ctx, s.goClients(busyClients.clients), busyClients.callsEach, s.namespaces)
	t.Cleanup(s.load.Close)
	must(t, s.load.WarmUp(busyClients.warmUpPairs))
	s.startHolders(adapter.Go.CommandLine(t))
	proc.Eventually(t, proc.Patience, "the leaders gather", func() bool { return s.countLeadingNodes() == 1 })

	s.limitCPU(cores)
	var gathered, spread trace
	proc.Eventually(t, 2*proc.Patience, "the leaders spread", func() bool {
		gathered.add(s.load.KeepOpen(openPairs, step))
		return s.countLeadingNodes() == len(s.Nodes)
	})
	for range judgedTime / step {
		spread.add(s.load.KeepOpen(openPairs, step))
	}
	t.Logf("gathered for %v: %.0f pairs a second; %v", gathered.total.Elapsed, gathered.total.Rate(), gathered)
	t.Logf("spread: %.0f pairs a second; %v", spread.total.Rate(), spread)
	s.require(s.countLeadingNodes() == len(s.Nodes), "the leaders stay spread")
	s.require(s.finish() == 0, holdersRequirement)
}

// countLeadingNodes returns the number of nodes that lead data groups, or 0 while one has no leader.
func (c *cluster) countLeadingNodes() int {
	leaders := make(map[string]bool)
	for _, namespace := range c.namespaces {
		var location api.NamespaceLocation
		must(c.t, c.do(http.MethodGet, "/v1/cluster/ring?namespace="+namespace, nil, &location))
		if location.Leader == "" {
			return 0
		}
		leaders[location.Leader] = true
	}
	return len(leaders)
}
