package sharding

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// The token of a fenced lease must not verify (R26), but only the lease's home group knows of the fence. A verify in
// another group therefore queries the home. That takes time, and fails while the home has no leader, so it is done only
// for a token that may be older than a restore.

// needsFenceCheck reports whether the holder that a verify has found may be fenced, although the view does not say so.
func needsFenceCheck(t *routing.Topology, v *leasepb.LockView) bool {
	holder := v.FoundHolder
	if holder == nil {
		return false
	}
	isFromHome := holder.RenewalMark != lease.RenewalUnknown
	// Every restore raises the indexes of all locks at least this far.
	isNeverRestored := v.Index < lease.CounterJump
	// No group starts below the counter of the last restore, which is above all restored tokens. A group that was added
	// later records no counter.
	isNewToken := slices.ContainsFunc(t.DataGroups, func(g *shardpb.Group) bool {
		return g.FirstCounter != 0 && holder.Token > g.FirstCounter
	})
	return !isFromHome && !isNeverRestored && !isNewToken
}

// withFenceFromHome returns a copy of a view, in which IsFenced of the found holder comes from its home group.
func (r *Router) withFenceFromHome(ctx context.Context, v *leasepb.LockView) (*leasepb.LockView, error) {
	home, err := r.readLeaseTimes(ctx, lease.IDFromBytes(v.FoundHolder.Lease))
	// A lease leaves its home before its other locks are released. Its token must not become valid for that moment.
	hasEnded := errors.Is(err, lease.ErrLeaseNotFound)
	if err != nil && !hasEnded {
		return nil, fmt.Errorf("read the lease of the token's holder: %w", err)
	}
	v = proto.CloneOf(v)
	v.FoundHolder.IsFenced = hasEnded || home.IsFenced
	return v, nil
}
