package main

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"time"

	"lockd/consensus/storage"
	"lockd/internal/founding"
	"lockd/internal/listener"
	"lockd/sharding"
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

// queryPeers returns an error if the node must not start beside its peers. Otherwise it returns the addresses through
// which the node joins: the given ones, or those of a cluster that runs without this node of its --cluster (R34).
func queryPeers(ctx context.Context, config sharding.Config) (joinAddrs []string, err error) {
	resume := config.Listener.(pausableListener).RefuseConns()
	defer func() { err = errors.Join(err, resume()) }()
	if err := sharding.CheckPeerReleases(ctx, config); err != nil {
		return nil, err
	}
	if len(config.Cluster.InitialMembers) == 1 {
		return config.Join.Addrs, nil
	}
	addrs, err := sharding.FindRunningCluster(ctx, config)
	if len(addrs) > 0 {
		config.Logger.Info().Strs("through", addrs).Msg("the cluster is running without this node, which joins it")
	}
	return addrs, err
}

// pausableListener is the listener for peers.
type pausableListener interface {
	// RefuseConns closes each new connection until resume is called. Nobody else may accept meanwhile.
	RefuseConns() (resume func() error)
}

var _ pausableListener = (*listener.Listener)(nil)
