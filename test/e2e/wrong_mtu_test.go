//go:build slow && chaos

package e2e

import (
	"strings"
	"testing"

	"lockd/internal/testing/proc"
)

func TestOpenClusterWorksBehindAWrongMTU(t *testing.T) {
	t.Parallel()
	network := proc.NewNetwork(t, 4)
	c := proc.NewCluster(t, proc.Options{NodeCount: 4, Network: network})
	for i, n := range c.Nodes {
		n.Args = n.Args[:len(n.Args)-2] // without --cluster
		if i > 0 {
			n.Args = append(n.Args, "--join", c.Nodes[0].PeerAddr())
		}
	}
	startTogether(c.Nodes[:1])
	startTogether(c.Nodes[1:3])
	requireServiceBehindWrongMTU(t, c, network, "")
}

// A TLS handshake alone fills several packets.
func TestSecuredClusterWorksBehindAWrongMTU(t *testing.T) {
	t.Parallel()
	s := startNamedSite(t, 3, 1)
	joiner := s.Nodes[3]
	s.install(joiner, joiner.Name, s.joinArgs()...)
	requireServiceBehindWrongMTU(t, s.Cluster, s.network, s.credentials.AccessToken)
}

// requireServiceBehindWrongMTU lowers the MTU between all nodes, and then starts the last one, which joins.
func requireServiceBehindWrongMTU(t *testing.T, c *proc.Cluster, network *proc.Network, token string) {
	requireHeld := holdInEachGroup(t, token, c.Nodes[0])
	for _, from := range c.Nodes {
		for _, to := range c.OtherNodes(from) {
			network.SetLink(from.Name, to.Name, proc.LinkConditions{MTU: 1280})
		}
	}
	// Without a drop, no link stalls, and so even a holder with a short TTL has nothing to outlast.
	requireNoDrops := func() {
		t.Helper()
		if counts := network.TakeCounts(); counts.Dropped > 0 {
			t.Fatalf("the nodes have sent packets of more than 1,280 bytes: %+v", counts)
		}
	}
	namespaces := oneInEachGroupAs(t, token, c.Nodes[0].URL)
	large := m{"ttl": "10m", "metadata": m{"a": strings.Repeat("x", 900), "b": strings.Repeat("y", 900)}}
	for _, n := range c.Nodes {
		if !n.IsRunning() {
			startTogether([]*proc.Node{n})
		}
		for _, namespace := range namespaces {
			acquire := post(acquirePath(namespace, n.Name), large)
			acquire.IdempotencyKey = namespace + n.Name
			retry(t, func() proc.Response {
				defer requireNoDrops()
				return proc.SendAs(t.Context(), token, n.URL, acquire)
			})
		}
		requireHeld(n)
	}
	requireNoDrops()
}
