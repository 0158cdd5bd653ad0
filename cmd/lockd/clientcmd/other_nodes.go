package clientcmd

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"lockd/api"
	"lockd/client"
)

// probeTimeout is how long an address may take to name its cluster.
const probeTimeout = time.Second

// otherNodes returns the URLs of the cluster's nodes. If a change removes the node that was asked, the
// command follows the change through the others. There are none if the cluster does not respond, or
// if the command uses the admin socket, and so has no token for them.
//
// From this machine, an advertised address may lead to another cluster, which must neither get the
// access token nor report on a change of its own. Such addresses are left out.
func (c *call) otherNodes(ctx context.Context) []string {
	var v api.Cluster
	if c.nodes.ignoreLeaderHints || c.dataDir != "" || c.read(ctx, "/v1/cluster", &v) != nil {
		return nil
	}
	scheme, _, hasScheme := strings.Cut(c.nodes.addrs[0], "://")
	if !hasScheme {
		scheme = "http"
	}
	prober := client.New(c.nodes.addrs...)
	prober.Credentials = c.client.Credentials
	prober.Credentials.AccessToken, prober.Credentials.AccessTokenFile = "", ""
	prober.Credentials.AccessTokenSource = nil
	prober.ClusterID, prober.ObserveWarning = c.client.ClusterID, c.client.ObserveWarning
	defer prober.Close()
	probe := func(addr string) (cluster string, ok bool) {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		resp, err := prober.SendTo(ctx, addr, client.Request{Path: "/healthz"})
		if err != nil {
			return "", false
		}
		defer resp.Body.Close()
		return resp.Header.Get("Lockd-Cluster"), true
	}
	urls := make([]string, len(v.Nodes))
	var probes sync.WaitGroup
	for i, n := range v.Nodes {
		probes.Go(func() {
			url := scheme + "://" + n.Listen
			if cluster, ok := probe(url); ok && cluster == v.ID {
				urls[i] = url
			}
		})
	}
	probes.Wait()
	return slices.DeleteFunc(urls, func(url string) bool { return url == "" })
}
