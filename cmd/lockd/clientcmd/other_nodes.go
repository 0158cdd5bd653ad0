package clientcmd

import (
	"context"
	"slices"
	"sync"
	"time"

	"lockd/api"
	"lockd/client"
)

// probeTimeout is how long an address may take to name its cluster.
const probeTimeout = time.Second

// otherNodes returns the addresses of the cluster's nodes. If a change removes the node that was asked, the
// command follows the change through the others. There are none if the cluster does not respond, or
// if the command uses the admin socket, and so has no token for them.
//
// From this machine, an advertised address may lead to another cluster, which must neither get the
// access token nor report on a change of its own. Such addresses are left out.
func (c *call) otherNodes(ctx context.Context) []Address {
	var v api.Cluster
	if c.nodes.ignoreLeaderHints || c.dataDir != "" || c.read(ctx, "/v1/cluster", &v) != nil {
		return nil
	}
	prober := client.New(c.nodes.addrTexts()...)
	prober.Credentials = c.client.Credentials
	prober.Credentials.AccessToken, prober.Credentials.AccessTokenFile = "", ""
	prober.Credentials.AccessTokenSource = nil
	prober.ClusterID, prober.ObserveWarning = c.client.ClusterID, c.client.ObserveWarning
	defer prober.Close()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	addrs := make([]Address, len(v.Nodes))
	var probes sync.WaitGroup
	for i, n := range v.Nodes {
		addr, err := c.nodes.addrs[0].sibling(n.Listen)
		if err != nil || n.Listen == "" {
			continue
		}
		probes.Go(func() {
			header, err := queryOnce(ctx, prober, addr.String(), "/healthz", nil)
			if err == nil && header.Get("Lockd-Cluster") == v.ID {
				addrs[i] = addr
			}
		})
	}
	probes.Wait()
	return slices.DeleteFunc(addrs, func(addr Address) bool { return addr == Address{} })
}
