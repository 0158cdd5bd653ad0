package sharding

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Only the home group of a lease has its timer. If a lock is in another group, the serving node adds the times of its
// holders. Otherwise a lease of weeks would look like one of seconds.

const (
	// maxHomeQueries bounds the leases that are looked up for one read.
	maxHomeQueries = 200
	// maxOpenHomeQueries bounds the leases that all reads of a node are looking up at one group.
	maxOpenHomeQueries = 2 * maxHomeQueries
	// maxRefusalHomeQueries is the bound for a refused acquire, which programs may retry at a high rate.
	maxRefusalHomeQueries = 8
)

// A leaseReader queries the home group of a lease.
type leaseReader func(context.Context, lease.ID) (*leasepb.LeaseView, error)

// homeViews has the leases whose homes have responded.
type homeViews map[lease.ID]*leasepb.LeaseView

// withHolderTimes returns the locks of a read with the missing times of their holders. A home that does not respond in
// time, or is busy with other reads, leaves them unknown.
func (r *Router) withHolderTimes(ctx context.Context, locks []*leasepb.LockView) []*leasepb.LockView {
	ids := leasesWithoutTimes(locks, maxHomeQueries)
	if len(ids) == 0 {
		return locks
	}
	ctx, cancel := context.WithTimeout(ctx, r.detailsTimeout())
	defer cancel()
	ring := r.Topology().Ring
	idsByGroup := make(map[consensus.GroupID][]lease.ID)
	for _, id := range ids {
		group := ring.GroupForHash(id.HomeHash())
		idsByGroup[group] = append(idsByGroup[group], id)
	}
	parts := mapParallel(slices.Collect(maps.Keys(idsByGroup)), func(group consensus.GroupID) homeViews {
		return r.homeQueries.read(ctx, group, idsByGroup[group], r.readLeaseTimes)
	})
	homes := make(homeViews, len(ids))
	for _, part := range parts {
		maps.Copy(homes, part)
	}
	return homes.complete(locks)
}

// withBlockerTimes is withHolderTimes for a refused acquire, within the deadline of ctx. It does not queue behind reads,
// which could then hide a long lease from a scheduled job. The admission of acquires bounds its rate instead.
func (r *Router) withBlockerTimes(ctx context.Context, locks []*leasepb.LockView) []*leasepb.LockView {
	ids := leasesWithoutTimes(locks, maxRefusalHomeQueries)
	if len(ids) == 0 {
		return locks
	}
	return readHomes(ctx, ids, r.readLeaseTimes).complete(locks)
}

// homeQueryLimits keep many readers of a lock with many holders from delaying keepalives and heartbeats (R35). Each
// group has its own limit, so that one without a leader delays no other.
type homeQueryLimits struct {
	byGroup sync.Map // from consensus.GroupID to *semaphore.Weighted
}

// read waits until the group has room for all these queries. It returns nothing if ctx is done first.
func (l *homeQueryLimits) read(ctx context.Context, group consensus.GroupID, ids []lease.ID, read leaseReader) homeViews {
	stored, _ := l.byGroup.LoadOrStore(group, semaphore.NewWeighted(maxOpenHomeQueries))
	limit := stored.(*semaphore.Weighted)
	if limit.Acquire(ctx, int64(len(ids))) != nil {
		return nil
	}
	defer limit.Release(int64(len(ids)))
	return readHomes(ctx, ids, read)
}

func readHomes(ctx context.Context, ids []lease.ID, read leaseReader) homeViews {
	views := mapParallel(ids, func(id lease.ID) *leasepb.LeaseView {
		if ctx.Err() != nil {
			return nil
		}
		view, _ := read(ctx, id) // nil with an error
		return view
	})
	homes := make(homeViews, len(ids))
	for i, view := range views {
		if view != nil {
			homes[ids[i]] = view
		}
	}
	return homes
}

// complete returns the locks with their holders' times. Several requests can share a view, so it changes only copies.
func (homes homeViews) complete(locks []*leasepb.LockView) []*leasepb.LockView {
	if len(homes) == 0 {
		return locks
	}
	completed := slices.Clone(locks)
	for i, v := range locks {
		if !slices.ContainsFunc(v.Holders, lacksTimes) {
			continue
		}
		completed[i] = proto.CloneOf(v)
		for _, h := range completed[i].Holders {
			if home := homes[lease.IDFromBytes(h.Lease)]; home != nil && lacksTimes(h) {
				h.HeardMs, h.ExpiresInMs, h.TtlMs = home.HeardMs, home.ExpiresInMs, home.TtlMs
				h.RenewalMark = home.RenewalMark
			}
		}
	}
	return completed
}

func lacksTimes(h *leasepb.Holder) bool { return h.HeardMs == nil }

// leasesWithoutTimes returns up to limit leases. If there are more, it prefers those with the oldest grants, which are
// the most likely to be long leases.
func leasesWithoutTimes(locks []*leasepb.LockView, limit int) (ids []lease.ID) {
	var holders []*leasepb.Holder
	for _, v := range locks {
		for _, h := range v.Holders {
			if lacksTimes(h) {
				holders = append(holders, h)
			}
		}
	}
	slices.SortStableFunc(holders, func(a, b *leasepb.Holder) int { return cmp.Compare(a.AtUnixMs, b.AtUnixMs) })
	for _, h := range holders {
		if id := lease.IDFromBytes(h.Lease); len(ids) < limit && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// readLeaseTimes returns the TTL, the lock-delay, the remaining time and the last sign of life of a lease, without its
// locks, of which there can be thousands.
func (r *Router) readLeaseTimes(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	j := &routing.QueryRequest{Query: &shardpb.LeaseQuery{Lease: id[:], TimesOnly: true}}
	return r.awaitAnswer[*leasepb.LeaseView](ctx, r.core.NewRequestByHash(id.HomeHash(), j), j)
}
