package main

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"time"

	"github.com/rs/zerolog"

	"lockd/cmd/lockd/listener"
	"lockd/consensus/founding"
	"lockd/consensus/storage"
	"lockd/internal/misconfig"
	"lockd/sharding"
)

var clusterIDPattern = regexp.MustCompile(`^[A-Za-z2-7]{24}$`)

// prepareFounder records that this node founds a cluster alone, if it does, and applies --confirm-new-cluster (R34).
func (c Config) prepareFounder(store storage.Store) error {
	if err := c.checkRejoin(store); err != nil {
		return err
	}
	if len(c.Cluster.JoinAddrs) == 0 && len(c.Cluster.Nodes) <= 1 {
		if err := c.checkUninvited(store); err != nil {
			return err
		}
		if err := founding.Begin(store, c.founderListenTime()); err != nil {
			return err
		}
	}
	return founding.Confirm(store, c.confirmedCluster)
}

var errInvitedMayFound = misconfig.Errorf("invitation: the data directory is empty and join is not set, so this " +
	"node would create a second cluster: set join to the peer addresses that \"lockd access invite\" has printed. " +
	"To create a new cluster, leave invitation out")

// checkUninvited refuses to found a cluster with a node that is meant for an existing one. Both clusters would grant
// the same locks. A node with data founds nothing, so its invitation is only a leftover.
func (c Config) checkUninvited(store storage.Store) error {
	if c.Cluster.Invitation == "" {
		return nil
	}
	if isEmpty, err := sharding.IsEmpty(store); err != nil || !isEmpty {
		return err
	}
	return errInvitedMayFound
}

var errRejoinMayFound = misconfig.Errorf("rejoin-if-empty: the data directory is empty, and this node could create a " +
	"second cluster beside the one that it has belonged to: give it --join, or --cluster with its peers and " +
	"without --await-all-nodes=false. To create a cluster with this node alone, leave --rejoin-if-empty out")

// awaitsPeers reports whether this node has peers without which it creates no cluster (R34).
func (c ClusterConfig) awaitsPeers() bool { return c.AwaitAllNodes && len(c.Nodes) > 1 }

// checkRejoin refuses an empty node that expects to lose its data, and could not find its cluster afterwards (R46).
func (c Config) checkRejoin(store storage.Store) error {
	if !c.Cluster.RejoinIfEmpty || len(c.Cluster.JoinAddrs) > 0 || c.Cluster.awaitsPeers() {
		return nil
	}
	if isEmpty, err := sharding.IsEmpty(store); err != nil || !isEmpty {
		return err
	}
	return errRejoinMayFound
}

// warnOfSecondCluster warns of settings with which nodes that have lost their disks would create another cluster (R34).
func (c Config) warnOfSecondCluster(logger zerolog.Logger) {
	if len(c.Cluster.Nodes) > 1 && !c.Cluster.AwaitAllNodes {
		logger.Warn().Msg("--await-all-nodes is false: if most nodes of --cluster start with empty data " +
			"directories, they create a second cluster that grants the same locks")
	}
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
func queryPeers(ctx context.Context, config sharding.Config, store *storage.PebbleStore) (joinAddrs []string, err error) {
	resume := config.Listener.(pausableListener).RefuseConns()
	defer func() { err = errors.Join(err, resume()) }()
	if err := sharding.CheckPeerReleases(ctx, config); err != nil {
		return nil, err
	}
	if len(config.Cluster.InitialMembers) == 1 {
		return config.Join.Addrs, nil
	}
	addrs, err := sharding.FindRunningCluster(ctx, config)
	if err != nil || len(addrs) == 0 {
		return nil, err
	}
	config.Logger.Info().Strs("through", addrs).Msg("the cluster is running without this node, which joins it")
	return addrs, discardFounding(store, config.Logger)
}

// discardFounding empties the store of a node that began to found a cluster while it could not reach its peers (R34). It leaves
// any other store as it is.
func discardFounding(store *storage.PebbleStore, logger zerolog.Logger) error {
	if isUnfinished, err := sharding.HasUnfinishedFounding(store); err != nil || !isUnfinished {
		return err
	}
	logger.Info().Msg("discarding the cluster that this node began to create, which never came to be")
	return store.Clear()
}

// pausableListener is the listener for peers.
type pausableListener interface {
	// RefuseConns closes each new connection until resume is called. Nobody else may accept meanwhile.
	RefuseConns() (resume func() error)
}

var _ pausableListener = (*listener.Listener)(nil)
