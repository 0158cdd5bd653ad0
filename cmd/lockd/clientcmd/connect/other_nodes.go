package connect

import (
	"context"
	"slices"
	"sync"
	"time"

	"lockd/api"
	"lockd/client"
)

// ProbeTimeout is how long an address may take to name its cluster.
const ProbeTimeout = time.Second

// OtherNodes returns the addresses of the cluster's nodes. If a change removes the node that was asked, the
// command follows the change through the others. There are none if the cluster does not respond, or
// if the command uses the admin socket, and so has no token for them.
//
// From this machine, an advertised address may lead to another cluster, which must neither get the
// access token nor report on a change of its own. Such addresses are left out.
func (c *Command) OtherNodes(ctx context.Context) []Address {
	var v api.Cluster
	if c.Nodes.IgnoreLeaderHints || c.DataDir != "" || c.Read(ctx, "/v1/cluster", &v) != nil {
		return nil
	}
	prober := client.New(c.Nodes.AddrTexts()...)
	prober.Credentials = c.Client.Credentials
	prober.Credentials.AccessToken, prober.Credentials.AccessTokenFile = "", ""
	prober.Credentials.AccessTokenSource = nil
	prober.ClusterID, prober.ObserveWarning = c.Client.ClusterID, c.Client.ObserveWarning
	defer prober.Close()
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout)
	defer cancel()
	addrs := make([]Address, len(v.Nodes))
	var probes sync.WaitGroup
	for i, n := range v.Nodes {
		addr, err := c.Nodes.Addrs[0].sibling(n.Listen)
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
