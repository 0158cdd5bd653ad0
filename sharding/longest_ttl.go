package sharding

import (
	"cmp"
	"context"
	"errors"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// newTTL returns for how long locks can stay taken after a command and the death of their holder:
// the TTL of a new lease, and the lock-delay. It is 0 for most commands.
func newTTL(cmd *leasepb.Command) time.Duration {
	created := cmp.Or(cmd.GetCreateLease().GetNew(), cmd.GetAcquire().GetOneShot())
	ms := max(created.GetTtlMs()+created.GetLockDelayMs(), cmd.GetRelease().GetLockDelayMs(), cmd.GetForceRelease().GetLockDelayMs(), cmd.GetEndLease().GetLockDelayMs())
	return time.Duration(ms) * time.Millisecond
}

// countTTL raises the bound, if necessary, before a lease gets a TTL.
func (r *Router) countTTL(ctx context.Context, ttl time.Duration) error {
	if r.isTTLCounted(ttl) {
		return nil
	}
	return r.raiseTTLBound(ctx, &shardpb.RaiseLongestTTL{TtlMs: ttl.Milliseconds()})
}

func (r *Router) isTTLCounted(ttl time.Duration) bool {
	greatest := systemgroup.TtlSteps[len(systemgroup.TtlSteps)-1] // a lock-delay may make ttl longer
	return min(ttl, greatest) <= r.core.Topology().LongestTTL
}

func (r *Router) raiseTTLBound(ctx context.Context, c *shardpb.RaiseLongestTTL) error {
	_, err := r.applySystemCommand(ctx, &shardpb.SystemCommand{Op: &shardpb.SystemCommand_RaiseLongestTtl{RaiseLongestTtl: c}})
	if refused := (*api.RefusedError)(nil); errors.As(err, &refused) {
		return nil // another request has raised the bound
	}
	return err
}

// countEarlierTTLs includes the leases from before format 3 in the bound, and returns when that is done. Until then, a
// restore or a reset must assume the greatest possible TTL. Only the leader of the system group does the work.
func (n *Node) countEarlierTTLs(ctx context.Context) {
	const retryPause = 10 * time.Second
	for {
		t, changed := n.core.AdoptedTopology.Watch()
		if t != nil && t.CountedAllTTLs {
			return
		}
		system := n.core.FindGroup(routing.SystemGroup)
		if t != nil && t.ClusterFormat >= lease.OldestFormat && system != nil && system.Status().IsLeading {
			if err := n.countAllTTLs(ctx, t); err != nil {
				n.cfg.Logger.Debug().Err(err).Msg("cannot find the longest TTL")
			}
		}
		if !pause(ctx, changed, retryPause) {
			return
		}
	}
}

func (r *Router) countAllTTLs(ctx context.Context, t *routing.Topology) error {
	// A node of v0.2.0 counts the TTLs of new leases only when it has adopted the format.
	if len(r.awaitAdoption(ctx, t.SystemLogIndex)) < len(t.Nodes) {
		return errors.New("a node does not respond")
	}
	longest, err := r.longestTTL(ctx)
	if err != nil {
		return err
	}
	// Any lease may have had the longest lock-delay that those formats allowed.
	const maxLockDelay = time.Minute
	bound := time.Duration(longest.GetTtlMs())*time.Millisecond + maxLockDelay
	return r.raiseTTLBound(ctx, &shardpb.RaiseLongestTTL{TtlMs: bound.Milliseconds(), CountedAll: true})
}
