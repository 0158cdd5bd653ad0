package main

import (
	"cmp"
	"regexp"
	"time"

	"lockd/consensus/storage"
	"lockd/internal/founding"
)

var clusterIDPattern = regexp.MustCompile(`^[A-Za-z2-7]{24}$`)

// prepareFounder records that this node founds a cluster alone, if it does, and applies --confirm-new-cluster (R34).
func (c Config) prepareFounder(store storage.Store) error {
	if len(c.Cluster.JoinAddrs) == 0 && len(c.Cluster.Nodes) <= 1 {
		if err := founding.Begin(store, c.founderListenTime()); err != nil {
			return err
		}
	}
	return founding.Confirm(store, c.confirmedCluster)
}

// founderListenTime returns how long a founder waits for calls of former peers before it serves requests. A node whose
// peer address nobody has chosen is a local trial, and does not wait.
func (c Config) founderListenTime() time.Duration {
	chosen := cmp.Or(c.Addrs.AdvertisePeer, c.Cluster.Nodes[c.Name])
	if chosen == "" && (!c.isPeerListenSet || portOf(c.Addrs.PeerListen) == "0") {
		return 0
	}
	// Peers redial a closed port sooner than a silent host, for which they allow this long.
	retryInterval := max(time.Second, 2*c.ElectionTimeout)
	handshake := c.ElectionTimeout / 2
	return retryInterval + handshake
}
