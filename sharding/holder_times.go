package sharding

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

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
	// maxRefusalHomeQueries is the bound for a refused acquire, which programs may retry at a high rate.
	maxRefusalHomeQueries = 8
)

// withHolderTimes returns the locks with the missing times of up to limit leases. A home that does not respond in time
// leaves them unknown. Several requests can share a view, so those that change are copied.
func (r *Router) withHolderTimes(
	ctx context.Context, locks []*leasepb.LockView, limit int,
	read func(context.Context, lease.ID) (*leasepb.LeaseView, error),
) []*leasepb.LockView {
	ids := leasesWithoutTimes(locks, limit)
	if len(ids) == 0 {
		return locks
	}
	ctx, cancel := context.WithTimeout(ctx, r.lookTime())
	defer cancel()
	homes := mapParallel(ids, func(id lease.ID) *leasepb.LeaseView {
		home, _ := read(ctx, id) // nil with an error
		return home
	})
	homeByID := make(map[lease.ID]*leasepb.LeaseView, len(ids))
	for i, id := range ids {
		homeByID[id] = homes[i]
	}
	completed := slices.Clone(locks)
	for i, v := range locks {
		if !slices.ContainsFunc(v.Holders, lacksTimes) {
			continue
		}
		completed[i] = proto.CloneOf(v)
		for _, h := range completed[i].Holders {
			if home := homeByID[lease.IDFromBytes(h.Lease)]; home != nil && lacksTimes(h) {
				h.HeardMs, h.ExpiresInMs, h.TtlMs = home.HeardMs, home.ExpiresInMs, home.TtlMs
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

// readLeaseEnd returns at least the TTL and the remaining time of a lease. It avoids ReadHomeLease, which copies all
// locks of the lease. But the confirmation of a long lease has only the hour, and a fenced lease gets none.
func (r *Router) readLeaseEnd(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	j := &routing.QueryRequest{Query: &shardpb.ConfirmLeaseQuery{Lease: id[:]}}
	confirmed, err := awaitAnswer[*leasepb.Result](ctx, r, r.core.NewRequestByHash(id.HomeHash(), j), j)
	if err != nil {
		return nil, err
	}
	if lease.IsLongTTL(confirmed.TtlMs) || confirmed.Code != leasepb.Code_OK {
		return r.ReadHomeLease(ctx, id)
	}
	return &leasepb.LeaseView{TtlMs: confirmed.TtlMs, ExpiresInMs: confirmed.ExpiresInMs}, nil
}
