package sharding

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

func TestR35ReadsShareALimitAtEachHome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limits homeQueryLimits
		var queries atomic.Int64
		hang := func(ctx context.Context, _ lease.ID) (*leasepb.LeaseView, error) {
			queries.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		}
		respond := func(context.Context, lease.ID) (*leasepb.LeaseView, error) { return new(leasepb.LeaseView), nil }
		ids := []lease.ID{{1}, {2}}

		ctx, cancel := context.WithCancel(t.Context())
		var readers sync.WaitGroup
		for range 1000 {
			readers.Go(func() { limits.read(ctx, 1, ids, hang) })
		}
		synctest.Wait()
		if got := limits.read(t.Context(), 2, ids, respond); len(got) != len(ids) {
			t.Errorf("another group returns %v", got)
		}
		cancel()
		readers.Wait()
		if got := queries.Load(); got != maxOpenHomeQueries {
			t.Errorf("the silent group got %d queries, want %d", got, maxOpenHomeQueries)
		}
		if got := limits.read(t.Context(), 1, ids, respond); len(got) != len(ids) {
			t.Errorf("after its readers have left, the group returns %v", got)
		}
	})
}

func TestRefusalFetchesOnlyTheTimesOfALease(t *testing.T) {
	const twoWeeks, hour = 14 * 24 * 3600_000, 3600_000
	w := newWorld(t)
	w.leads(here, 5)
	home := &answering{world: w, query: func(q any) any {
		if read, _ := q.(*shardpb.LeaseQuery); !read.GetTimesOnly() {
			t.Errorf("the home got the query %T %[1]v, want one for the times only", q)
		}
		return &leasepb.LeaseView{TtlMs: twoWeeks, ExpiresInMs: twoWeeks - hour, HeardMs: new(int64(hour))}
	}}
	w.router.core.LocalReplica = func(consensus.GroupID) routing.GroupClient { return home }
	id := lease.NewID("jobs", [12]byte{1})
	locks := []*leasepb.LockView{{Holders: []*leasepb.Holder{{Lease: id[:]}}}}
	h := w.router.withBlockerTimes(t.Context(), locks)[0].Holders[0]
	if h.TtlMs != twoWeeks || h.ExpiresInMs != twoWeeks-hour || h.GetHeardMs() != hour {
		t.Errorf("the holder is %v", h)
	}
}
