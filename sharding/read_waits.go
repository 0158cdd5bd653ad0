package sharding

import (
	"bytes"
	"cmp"
	"context"
	"sync"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// ListWaits implements the Service of the REST API.
func (r *Router) ListWaits(ctx context.Context, limit int) (v api.Waits, more bool, err error) {
	if _, err := r.awaitTopology(ctx); err != nil {
		return v, false, err
	}
	var deadlocks *shardpb.Deadlocks
	var systemErr error
	var asking sync.WaitGroup
	asking.Go(func() {
		deadlocks, systemErr = r.queryGroup[*shardpb.Deadlocks](ctx, routing.SystemGroup, &shardpb.DeadlocksQuery{})
	})
	all, missing, err := r.scanWaits(ctx, &shardpb.WaitsQuery{Limit: int64(limit)})
	asking.Wait()
	if err != nil {
		return v, false, err
	}
	if systemErr != nil {
		missing = append([]uint64{uint64(routing.SystemGroup)}, missing...)
	}
	v = api.Waits{Waits: []api.Wait{}, WaitsCount: &all.WaitsCount, Deadlocks: [][]api.DeadlockedLease{}, MissingGroups: missing}
	waits := sortDistinct(all.Locks, waitOrder)
	more = all.More || len(waits) > limit
	waits = waits[:min(len(waits), limit)]
	waits = r.withHolderTimes(ctx, waits)
	now := r.core.WallClock().UnixMilli()
	for _, w := range waits {
		v.Waits = append(v.Waits, waitOf(w, now))
	}
	for _, d := range deadlocks.GetDeadlocks() {
		v.Deadlocks = append(v.Deadlocks, deadlockOf(d))
	}
	return v, more, nil
}

// scanWaits queries all groups, and joins their pages. It returns an error only if none of them answers,
// else the ids of those that do not.
func (r *Router) scanWaits(ctx context.Context, q *shardpb.WaitsQuery) (all *shardpb.Page, missing []uint64, err error) {
	var pages []*shardpb.Page
	for _, scan := range r.runNamespaceScans(ctx, q) {
		answers, failed := routing.ScanResponses[*shardpb.Page]([]*routing.NamespaceScan{scan})
		if failed != nil {
			missing, err = append(missing, uint64(scan.Group)), failed
		}
		pages = append(pages, answers...)
	}
	if len(pages) == 0 && err != nil {
		return nil, nil, err
	}
	all = &shardpb.Page{}
	for _, p := range pages {
		all.Locks, all.More = append(all.Locks, p.Locks...), all.More || p.More
		all.WaitsCount += p.WaitsCount
		all.HoldingWaiters = append(all.HoldingWaiters, p.HoldingWaiters...)
	}
	return all, missing, nil
}

var apiModes = map[leasepb.Mode]api.Mode{
	leasepb.Mode_MODE_EXCLUSIVE: api.Exclusive, leasepb.Mode_MODE_SHARED: api.Shared, leasepb.Mode_MODE_PERMIT: api.Permit,
}

func waitOf(v *leasepb.LockView, nowMillis int64) api.Wait {
	w := v.Queue[0]
	wait := api.Wait{
		Namespace: v.Namespace, Lock: v.Lock, LeaseID: lease.IDFromBytes(w.Lease).String(), Owner: w.Owner,
		QueuedAt: api.Time{Time: time.UnixMilli(w.AtUnixMs)}, WaitedMillis: max(0, nowMillis-w.AtUnixMs),
		Behind: []api.WaitHolder{}, BehindCount: v.HoldersCount, Reserved: v.Reserved, ClosedForMillis: max(0, v.LockDelayLeftMs),
		Any: w.Any,
	}
	if v.HoldersCount > 0 {
		wait.Mode = apiModes[v.Mode]
	}
	if wait.Mode == api.Permit {
		wait.Limit = int(v.Limit)
	}
	if a := v.Ahead; a != nil {
		wait.Multilock = &api.WaitingMultilock{LeaseID: lease.IDFromBytes(a.Lease).String(), Owner: a.Owner}
	}
	for _, h := range v.Holders {
		wait.Behind = append(wait.Behind, api.WaitHolder{
			LeaseID: lease.IDFromBytes(h.Lease).String(), Owner: h.Owner, HeldMillis: max(0, nowMillis-h.AtUnixMs),
			HeardMillis: h.HeardMs, ExpiresInMillis: max(0, h.ExpiresInMs), TTLMillis: h.TtlMs,
			Freeze: lease.IsFreezeHolder(h),
		})
	}
	return wait
}

func deadlockOf(d *shardpb.Deadlock) (circle []api.DeadlockedLease) {
	for _, l := range d.Leases {
		step := api.DeadlockedLease{
			LeaseID: lease.IDFromBytes(l.Lease).String(), Owner: l.Owner,
			WaitsFor: api.LockName{Namespace: l.Namespace, Lock: l.Lock}, BehindMultilock: l.BehindMultilock,
		}
		if l.WaitingLease != nil {
			step.WaitingLeaseID = lease.IDFromBytes(l.WaitingLease).String()
		}
		circle = append(circle, step)
	}
	return circle
}

// deadlockInterval is the time between two looks at the waits of all groups. A deadlock is
// reported after the second look that shows it.
const deadlockInterval = 1500 * time.Millisecond

// maxDeadlockWaits bounds the waits of each group at which one look looks, the longest ones.
const maxDeadlockWaits = 5_000

// watchDeadlocks looks for deadlocks while this node leads the system group, until ctx ends.
func (n *Node) watchDeadlocks(ctx context.Context) {
	var earlier []*leasepb.LockView
	for pause(ctx, nil, n.Ticks().Round(deadlockInterval)) {
		// A node that starts can lead before it has a topology, which takes it as long as its snapshots.
		if g := n.core.FindGroup(routing.SystemGroup); n.core.Topology() == nil || g == nil || !g.Status().IsLeading {
			earlier = nil
			n.core.deadlocks.Store(nil)
			continue
		}
		all, _, err := n.scanWaits(ctx, &shardpb.WaitsQuery{Limit: maxDeadlockWaits, HoldersOnly: true})
		if err != nil {
			n.cfg.Logger.Debug().Err(err).Msg("cannot look for deadlocks")
			continue // no group answers
		}
		addHeldLeases(all.Locks, all.HoldingWaiters)
		found := findDeadlocks(earlier, all.Locks)
		n.core.deadlocks.Store(&found)
		earlier = all.Locks
	}
}

// DeadlockCount returns the number of known deadlocks if this node leads the system group,
// else 0.
func (n *Node) DeadlockCount() int {
	if found := n.core.deadlocks.Load(); found != nil {
		return len(*found)
	}
	return 0
}

// waitOrder sorts waits of all groups by the time at which they began.
func waitOrder(a, b *leasepb.LockView) int {
	return cmp.Or(cmp.Compare(a.Queue[0].AtUnixMs, b.Queue[0].AtUnixMs), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Lock, b.Lock), bytes.Compare(a.Queue[0].Lease, b.Queue[0].Lease))
}
