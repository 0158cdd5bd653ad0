package sharding

import (
	"cmp"
	"context"
	"errors"
	"time"

	"lockd/api"
	"lockd/lease/leasepb"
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

// ensureTTLBound records in the system group that a lease may last as long as ttl. After a lost majority, the restored
// cluster refuses grants for that long (R26), so the bound must commit before the lease does.
func (r *Router) ensureTTLBound(ctx context.Context, ttl time.Duration) error {
	if r.isWithinTTLBound(ttl) {
		return nil
	}
	return r.raiseTTLBound(ctx, &shardpb.RaiseLongestTTL{TtlMs: ttl.Milliseconds()})
}

func (r *Router) isWithinTTLBound(ttl time.Duration) bool {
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
