package sharding

import (
	"cmp"
	"context"
	"errors"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// countedTTL returns for how long a recovery must wait for the holder of a lease: the time for which one response
// permits work, and the lock-delay.
func countedTTL(ttlMillis, lockDelayMillis int64) time.Duration {
	return time.Duration(lease.MaxValidityMillis(ttlMillis)+lockDelayMillis) * time.Millisecond
}

// newTTL returns the countedTTL of the lease that a command creates, or its lock-delay. It is 0 for most commands. A
// minimum hold counts like a TTL, because the first grant promises it (R52).
func newTTL(cmd *leasepb.Command) time.Duration {
	created := cmp.Or(cmd.GetCreateLease().GetNew(), cmd.GetAcquire().GetOneShot())
	delayMillis := max(cmd.GetRelease().GetLockDelayMs(), cmd.GetForceRelease().GetLockDelayMs(),
		cmd.GetEndLease().GetLockDelayMs())
	return max(
		countedTTL(created.GetTtlMs(), created.GetLockDelayMs()),
		countedTTL(created.GetHoldMs(), created.GetLockDelayMs()),
		time.Duration(delayMillis)*time.Millisecond,
	)
}

// ensureTTLBound records in the system group that a lease may last as long as ttl. After a lost majority, the restored
// cluster refuses grants for that long (R26), so the bound must commit before the lease does.
func (r *Router) ensureTTLBound(ctx context.Context, ttl time.Duration) error {
	if r.isWithinTTLBound(ttl) {
		return nil
	}
	return r.raiseTTLBound(ctx, &shardpb.RaiseLongestTTL{TtlMs: ttl.Milliseconds()})
}

func (r *Router) isWithinTTLBound(ttl time.Duration) bool {
	return min(ttl, systemgroup.MaxTTLBound) <= r.core.Topology().LongestTTL // a lock-delay may make ttl longer
}

func (r *Router) raiseTTLBound(ctx context.Context, c *shardpb.RaiseLongestTTL) error {
	_, err := r.applySystemCommand(ctx, &shardpb.SystemCommand{Op: &shardpb.SystemCommand_RaiseLongestTtl{RaiseLongestTtl: c}})
	if refused := (*api.RefusedError)(nil); errors.As(err, &refused) {
		return nil // another request has raised the bound
	}
	return err
}
