package main

import (
	"net"
	"strings"
)

// With --peer-ca, a certificate admits a node, and no invitation is needed. All nodes can therefore share one
// --cluster, however many there are: the listed ones create the cluster, and any other joins through them.

// isUnlisted reports whether this node is missing from a --cluster that it has been given.
func (c Config) isUnlisted() bool {
	_, isListed := c.Cluster.Nodes[c.Name]
	return len(c.Cluster.Nodes) > 0 && !isListed
}

// checkUnlisted reports why a node that is not in --cluster cannot join.
func (c Config) checkUnlisted(report reportFunc) {
	if c.TLS.PeerCA == "" {
		report("cluster", "this node, %s, is not among %s", c.Name, strings.Join(c.Cluster.Nodes.NodeNames(), ", "))
		return
	}
	host, _, err := net.SplitHostPort(c.Addrs.PeerListen)
	if err == nil && isWildcard(host) && c.Addrs.AdvertisePeer == "" {
		report("cluster", "this node, %s, is not listed, so it joins the others; they cannot connect to its "+
			"peer-listen address %s, so set advertise-peer", c.Name, c.Addrs.PeerListen)
	}
}

// joiningIfUnlisted returns the configuration of an unlisted node as if it had --join with the listed addresses, and
// any other configuration as it is. So such a node never founds a cluster (R34), and can rejoin (R46).
func (c Config) joiningIfUnlisted() Config {
	if !c.isUnlisted() {
		return c
	}
	var addrs []string
	for _, name := range c.Cluster.Nodes.NodeNames() {
		addrs = append(addrs, c.Cluster.Nodes[name])
	}
	c.Cluster.Nodes, c.Cluster.JoinAddrs = nil, addrs
	return c
}
