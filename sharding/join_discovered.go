package sharding

import (
	"context"
	"errors"
	"sync"
	"time"
)

// When all pods lose their volumes, a new one may still meet old members that are about to terminate. It begins to
// rejoin them, which has no time limit (R46). It must stop that when they are gone, or it could take no backup.

const (
	vanishPoll = 2 * time.Second
	// vanishRounds is the number of rounds in a row in which no peer reports a cluster.
	vanishRounds = 2
)

// ErrClusterVanished means that a node has not joined, and that none of its peers has a cluster any more.
var ErrClusterVanished = errors.New("the cluster that this node was joining no longer responds")

// OpenDiscovered is Open for a node whose cfg.Join.Addrs come from FindRunningCluster. If the node needs a permission
// (R51), it may return ErrClusterVanished. The node should then start again, and wait.
func OpenDiscovered(ctx context.Context, cfg Config) (*Node, error) {
	if cfg.Permission == nil {
		return Open(ctx, cfg)
	}
	var watch sync.WaitGroup
	defer watch.Wait()
	joining, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	watch.Go(func() {
		founder := cfg
		founder.Join.Addrs = nil
		for silent := 0; silent < vanishRounds && pause(joining, nil, vanishPoll); {
			silent++
			// The error says that a member has this node's name, or it ends the join too.
			if addrs, err := FindRunningCluster(joining, founder); len(addrs) > 0 || err != nil {
				silent = 0
			}
		}
		stop(ErrClusterVanished)
	})
	n, err := Open(joining, cfg)
	if err != nil && errors.Is(context.Cause(joining), ErrClusterVanished) {
		return nil, errors.Join(ErrClusterVanished, err)
	}
	return n, err
}
