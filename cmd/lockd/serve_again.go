package main

// A node without data may start several times within one process, until it has found its cluster.

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/sharding"
)

// refusalPauses precede the starts after the first refusals in a row; the next refusal ends the process. A member that
// is starting refuses a founder before it can report its cluster, but a wrong --cluster is refused for ever.
var refusalPauses = []time.Duration{0, time.Second, 2 * time.Second, 4 * time.Second}

// refusalMemory is the duration of a run after which earlier refusals no longer count.
const refusalMemory = time.Minute

// runNodeRepeatedly starts the node again if it was about to found a cluster and finds that one exists, if that cluster
// vanishes before it has joined, and after it has lent its data directory to lockd restore.
func runNodeRepeatedly(ctx context.Context, c Config, stdout, stderr io.Writer) error {
	c.applyTimerSlack(stderr)
	for refusals := 0; ; {
		began := time.Now()
		err := runNode(ctx, c, stdout, stderr)
		refused, isRefused := errors.AsType[refusedFoundingError](err)
		if !isRefused || time.Since(began) > refusalMemory {
			refusals, c.startPause = 0, 0
		}
		if loan, isLent := errors.AsType[*directoryLoan](err); isLent {
			loan.awaitReturn(ctx, c, stderr)
		} else if isRefused && refusals < len(refusalPauses) {
			c.startPause = refusalPauses[refusals]
			refusals++
			running, hasCaller := errors.AsType[*sharding.RunningClusterError](refused.error)
			if hasCaller && !slices.Contains(c.callers, running.Caller) {
				c.callers = append(c.callers, running.Caller)
			}
		} else if !errors.Is(err, sharding.ErrClusterVanished) {
			return err
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// refusedFoundingError means that a node was waiting to found a cluster when it met a peer that probably has one. The
// node has been closed, and joins that cluster at its next start.
type refusedFoundingError struct{ error }

// hasMetCluster reports whether a founder has failed because a peer knows it with other data, or not at all. The error
// depends on who connects first: the peer refuses the node's call, or calls the node itself.
func hasMetCluster(err error) bool {
	return errors.Is(err, consensus.ErrRefusedByPeer) || errors.As(err, new(*consensus.LostCommitsError)) ||
		errors.As(err, new(*sharding.RunningClusterError))
}

// prepareStore forgets that an earlier start has waited. It also makes the pause after a refusal, while the store is
// locked: lockd restore would take an unlocked one for that of a stopped node.
func (c Config) prepareStore(ctx context.Context, store *storage.PebbleStore) error {
	if c.startPause > 0 {
		select {
		case <-time.After(c.startPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return sharding.DiscardWaiting(store)
}

// openOrJoin opens the node. config.Join.Addrs are the result of queryPeers.
func (r *nodeRun) openOrJoin(ctx context.Context, config sharding.Config) (*sharding.Node, error) {
	if len(config.Join.Addrs) == 0 || len(r.config.Cluster.JoinAddrs) > 0 {
		return sharding.Open(ctx, config)
	}
	node, err := sharding.OpenDiscovered(ctx, config)
	if errors.Is(err, sharding.ErrClusterVanished) {
		r.logger.Warn().Err(err).Msg("starting again, to wait for a cluster")
	}
	return node, err
}
